package listing

import (
	"cmp"
	"context"
	"crypto/subtle"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/ship/layout"
)

// A block's sources show who uploaded its samples, and which other blocks have the same samples.

// sourcesOf returns a block with its sources. A block that was never compacted needs no request.
func (n *Inventory) sourcesOf(ctx context.Context, b *catalogue.Block) (catalogue.Meta, error) {
	if !b.Compacted {
		return catalogue.Meta{Block: *b, SourceIDs: []ulid.ULID{b.ID}}, nil
	}
	return n.read(ctx, b.ID)
}

// attribute sets the owners of one tenant's blocks from the upload records. A block without an owner is
// read from the bucket at any age, so a missing record hides nothing.
func (n *Inventory) attribute(ctx context.Context, c *catalogue.Catalogue, tenant string) error {
	blocks := c.Of(tenant)
	var open []*catalogue.Block
	span := catalogue.Block{FirstMs: math.MaxInt64}
	n.mu.Lock()
	for i, b := range blocks {
		if b.Owner == 0 && !n.examined[b.ID] {
			open, span.FirstMs, span.LastMs = append(open, &blocks[i]), min(span.FirstMs, b.FirstMs), max(span.LastMs, b.LastMs)
		}
	}
	n.mu.Unlock()
	if len(open) == 0 || n.Uploads == nil || !isPlainName(blocks[0].Tenant) {
		return nil
	}
	known, err := n.Uploads.ReadRecords(ctx, blocks[0].Tenant, 0, func(name string) bool { return MayList(name, []catalogue.Block{span}) })
	if err != nil && !errors.Is(err, layout.ErrBadRecord) {
		return err
	}
	recordErr := err
	if recordErr != nil {
		n.mu.Lock()
		c.BadRecord = max(c.BadRecord, recordErr.Error())
		n.mu.Unlock()
	}
	for _, b := range open {
		if len(known.Owner) > 0 {
			m, err := n.sourcesOf(ctx, b)
			if err == nil && n.Marker != nil && !b.Marked && known.AreUndone(m.SourceIDs...) {
				err = n.Marker.Marker().MarkUndone(ctx, b)
				if claim.IsRefusal(err) || bucket.IsFull(err) {
					b.Marked = true // the block stays without an owner, so the next listing tries again
					continue
				}
			}
			if err != nil {
				return err
			}
			b.Owner, b.Imported = known.OwnerOf(m.SourceIDs)
		}
		n.mu.Lock()
		n.examined[b.ID] = recordErr == nil
		n.mu.Unlock()
	}
	return nil
}

// isPlainName reports whether a label value can be the name of a directory of upload records.
func isPlainName(tenant string) bool {
	return len(tenant) < 256 && tenant != "." && tenant != ".." && !strings.ContainsFunc(tenant, func(r rune) bool { return r == '/' || r <= ' ' || r > '~' })
}

// findCovers sets CoveredBy in one tenant's blocks. Only a raw block that spans another block's time range
// and sources can cover it, so few meta.json files are read.
func (n *Inventory) findCovers(ctx context.Context, blocks []catalogue.Block) error {
	var order, spanning, raw, downsampled []*catalogue.Block
	for i := range blocks {
		switch b := &blocks[i]; {
		case b.Marked, n.header.IsCopy(b.Author):
		case b.Resolution > 0:
			downsampled = append(downsampled, b)
		default:
			order = append(order, b)
		}
	}
	slices.SortStableFunc(order, func(a, b *catalogue.Block) int { // of equal blocks, Thanos keeps the lowest ID
		return cmp.Or(cmp.Compare(a.MinTime, b.MinTime), cmp.Compare(b.Sources, a.Sources))
	})
	for _, b := range order {
		spanning = slices.DeleteFunc(spanning, func(o *catalogue.Block) bool { return o.MaxTime <= b.MinTime })
		if !slices.ContainsFunc(spanning, func(o *catalogue.Block) bool { return o.ID == b.CoveredBy }) {
			b.CoveredBy = ulid.ULID{}
		}
		for _, o := range spanning {
			if !b.CoveredBy.IsZero() || !mayComeFrom(o, b) || !spans(o, b) {
				continue
			}
			inner, innerErr := n.sourcesOf(ctx, b)
			outer, outerErr := n.sourcesOf(ctx, o)
			if err := cmp.Or(innerErr, outerErr); err != nil {
				return err
			}
			if outer.Contains(inner) {
				b.CoveredBy = o.ID
			}
		}
		if b.CoveredBy.IsZero() {
			spanning, raw = append(spanning, b), append(raw, b)
		}
	}
	for _, b := range downsampled {
		if err := n.coverDownsampled(ctx, b, raw); err != nil {
			return err
		}
	}
	return nil
}

// spans reports whether the catalogue's entries allow that the block out has all sources of the block in.
func spans(out, in *catalogue.Block) bool {
	spansSources := out.Sources >= in.Sources && out.FirstMs <= in.FirstMs && in.LastMs <= out.LastMs
	return spansSources && out.MinTime <= in.MinTime && in.MaxTime <= out.MaxTime
}

// mayComeFrom reports whether a compaction of the block in can give the external labels of the block out. A
// Compactor can remove the replica label.
func mayComeFrom(out, in *catalogue.Block) bool {
	return out.Stream == in.Stream || out.Replica == "" && in.Replica != ""
}

// coverDownsampled sets CoveredBy if the raw blocks together have all sources of b. The Compactor plans
// each resolution separately, so b can span several. A cover is checked again only when they change.
func (n *Inventory) coverDownsampled(ctx context.Context, b *catalogue.Block, raw []*catalogue.Block) error {
	var parts []*catalogue.Block
	var combined ulid.ULID
	sources := 0
	for _, o := range raw {
		if o.Period().Touches(b.Period()) && (mayComeFrom(o, b) || mayComeFrom(b, o)) && o.FirstMs <= b.LastMs && b.FirstMs <= o.LastMs {
			parts, sources = append(parts, o), sources+o.Sources
			subtle.XORBytes(combined[:], combined[:], o.ID[:])
		}
	}
	if b.CoveredBy == combined {
		return nil
	}
	b.CoveredBy = (ulid.ULID{})
	if sources < b.Sources {
		return nil
	}
	inner, err := n.sourcesOf(ctx, b)
	if err != nil || inner.Sources == 0 {
		return err
	}
	for _, o := range parts {
		outer, err := n.sourcesOf(ctx, o)
		if err != nil {
			return err
		}
		inner.SourceIDs = slices.DeleteFunc(inner.SourceIDs, outer.Has)
	}
	if len(inner.SourceIDs) == 0 {
		b.CoveredBy = combined
	}
	return nil
}
