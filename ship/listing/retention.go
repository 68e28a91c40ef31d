package listing

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// Retention selects the blocks of a tenant that are past its bucket retention.
type Retention struct {
	Tenant      string
	Incarnation uint64
	// Limit returns the time at or before which a block must end to be marked, in Unix milliseconds,
	// or 0 if no block may be marked. It gets the bucket's clock, which it must not run ahead of. It
	// is called concurrently, before each mark, so that a raised retention applies at once.
	Limit func(bucketTime time.Time) int64
}

// RetentionResult is the result of marking a tenant's expired blocks.
type RetentionResult struct {
	// New is the number of blocks that this call marked. LeftAlone is the number of expired blocks
	// that have the tenant's label but may hold data of another cluster.
	New, LeftAlone int
}

// farFuture stands in for the bucket's clock while that is unknown.
var farFuture = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// ApplyRetention writes deletion marks for a tenant's expired blocks, as of the inventory's last count. It
// makes no requests unless a block has expired since the previous call.
func (p *Purger) ApplyRetention(ctx context.Context, of Retention) (out RetentionResult, err error) {
	limit := of.Limit(farFuture)
	var due []catalogue.Block
	var ids []ulid.ULID
	for _, b := range p.Inventory.Catalogue().Of(of.Tenant) {
		switch marked, checked := p.checked[b.ID]; {
		case !hasExpired(b.MaxTime, limit):
		case !checked:
			due, ids = append(due, b), append(ids, b.ID)
		case !marked:
			out.LeftAlone++
		}
	}
	if len(due) == 0 {
		return out, nil
	}
	bucketTime, err := p.BucketTime(ctx)
	if err != nil {
		return out, fmt.Errorf("read the bucket's clock: %w", err)
	}
	known, recordErr := p.Uploads.ReadRecords(ctx, of.Tenant, of.Incarnation, func(name string) bool { return MayList(name, due) })
	if recordErr != nil && !errors.Is(recordErr, layout.ErrBadRecord) {
		return out, fmt.Errorf("read the upload records: %w", recordErr)
	}
	if p.checked == nil {
		p.checked = map[ulid.ULID]bool{}
	}
	err = layout.EachDespiteErrors(ctx, ids, func(ctx context.Context, id ulid.ULID) error {
		m, err := p.Inventory.read(ctx, id)
		listed := p.Inventory.blocks[id]
		if m.Sources == 0 && listed.Owner == of.Incarnation { // meta.json was readable at an earlier listing
			m.Block = listed
		}
		if err != nil || m.Tenant != of.Tenant || !hasExpired(m.MaxTime, of.Limit(bucketTime)) {
			return err
		}
		own := listed.Owner == of.Incarnation || mayExpire(m, p.Uploads.Cluster(), known)
		fresh := false
		if own {
			if _, fresh, err = p.Marker().Mark(ctx, id, catalogue.Expired, layout.PastRetention+of.Tenant, false); err != nil {
				return fmt.Errorf("mark block %s: %w", id, err)
			}
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if own || recordErr == nil {
			p.checked[id] = own
		}
		if fresh {
			out.New++
		} else if !own {
			out.LeftAlone++
		}
		return nil
	})
	return out, errors.Join(err, recordErr)
}

// hasExpired reports whether a block ended by the limit. A block without an end never expires.
func hasExpired(endMs, limitMs int64) bool { return endMs > 0 && endMs <= limitMs }

// BucketTime returns the modification time that the bucket gives to a new object. It is independent
// of the members' clocks, which can all be wrong together.
func (p *Purger) BucketTime(ctx context.Context) (time.Time, error) {
	var attrs objstore.ObjectAttributes
	err := p.clock.Use(ctx, p.Bucket, "muster/probe/clock-"+p.Uploads.Store, func(name string) error {
		err := p.Bucket.Upload(ctx, name, strings.NewReader("A test write of muster; it may be deleted.\n"))
		if err == nil {
			attrs, err = p.Bucket.Attributes(ctx, name)
		}
		return err
	})
	if attrs.LastModified.IsZero() {
		return farFuture, err
	}
	return attrs.LastModified, err
}

// monthOf returns the bounds of the ULID times that an upload record lists.
func monthOf(name string) (begin, end time.Time, ok bool) {
	begin, err := time.Parse(layout.MonthLayout+".json", path.Base(name))
	return begin, begin.AddDate(0, 1, 0), err == nil
}

// MayList reports whether an upload record may list a source of one of the blocks.
func MayList(name string, blocks []catalogue.Block) bool {
	begin, end, ok := monthOf(name)
	return !ok || slices.ContainsFunc(blocks, func(b catalogue.Block) bool { return b.FirstMs < end.UnixMilli() && begin.UnixMilli() <= b.LastMs })
}

// RecordImports adds to the upload records the blocks that an operator imported for a tenant with
// the cluster's ID as their replica label. A Compactor that deduplicates by that label removes it,
// and only the records then show that the compacted blocks belong to this cluster.
func (p *Purger) RecordImports(ctx context.Context, tenant string, incarnation uint64) error {
	var examined, sources []ulid.ULID
	for _, b := range p.Inventory.Catalogue().Of(tenant) {
		if !b.External || b.Marked || p.imports[b.ID] {
			continue
		}
		m, err := p.Inventory.read(ctx, b.ID)
		if err != nil {
			return err
		}
		examined = append(examined, b.ID)
		if m.Tenant == tenant && hasClusterLabel(&m.Block, p.Uploads.Cluster()) {
			sources = append(sources, m.SourceIDs...)
		}
	}
	own := *p.Uploads
	own.Store += "-imported" // the shipper writes this store's other records concurrently
	if err := own.Note(ctx, layout.Source{Tenant: tenant, Incarnation: incarnation}, sources, nil); err != nil {
		return err
	}
	if len(sources) > 0 { // after a failed attempt, ApplyRetention may have taken their compactions for foreign blocks
		clear(p.checked)
	}
	if p.imports == nil {
		p.imports = map[ulid.ULID]bool{}
	}
	for _, id := range examined {
		p.imports[id] = true
	}
	return nil
}

// Recheck forgets which blocks ApplyRetention and RecordImports have examined. This releases the entries of
// deleted blocks, and finds blocks whose upload was recorded late.
func (p *Purger) Recheck() {
	p.checked, p.imports = nil, nil
	clear(p.Inventory.examined)
}

// recordGracePeriod is how long an upload record is kept at least after its month has ended,
// because the blocks that it lists may still be uploading.
const recordGracePeriod = 7 * 24 * time.Hour

// PruneRecords deletes the upload records of past months from which no block in the bucket has a
// source, whether those blocks were deleted or never arrived.
func (p *Purger) PruneRecords(ctx context.Context, now time.Time) error {
	if err := p.Inventory.Count(ctx); err != nil {
		return err
	}
	folder := layout.UploadsPrefix + p.Uploads.Cluster() + "/"
	var unused []string
	err := p.Bucket.Iter(ctx, folder, func(name string) error {
		tenant, _, _ := strings.Cut(strings.TrimPrefix(name, folder), "/")
		listsLoss := slices.ContainsFunc(p.Inventory.Catalogue().LossesOf(tenant), func(l catalogue.Loss) bool { return MayList(name, []catalogue.Block{l.Block}) })
		if _, end, ok := monthOf(name); ok && !listsLoss && now.Sub(end) > recordGracePeriod && !MayList(name, p.Inventory.Catalogue().Of(tenant)) {
			unused = append(unused, name)
		}
		return nil
	}, objstore.WithRecursiveIter())
	if err != nil {
		return fmt.Errorf("list the upload records: %w", err)
	}
	for _, name := range unused {
		if err := layout.DeleteRecord(ctx, p.Bucket, name); err != nil {
			return fmt.Errorf("delete %s: %w", name, err)
		}
	}
	return p.pruneExpired(ctx)
}

// ExpiredPrefix is the bucket prefix of the records of blocks whose expiries are done.
const ExpiredPrefix = "muster/expired/"

// pruneExpired deletes the records of the tenants that have no blocks.
func (p *Purger) pruneExpired(ctx context.Context) error {
	var unused []string
	err := p.Bucket.Iter(ctx, ExpiredPrefix+p.Uploads.Cluster()+"/", func(name string) error {
		if len(p.Inventory.Catalogue().Of(strings.TrimSuffix(path.Base(name), ".json"))) == 0 {
			unused = append(unused, name)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("list the records of expired blocks: %w", err)
	}
	return layout.Each(ctx, unused, func(ctx context.Context, name string) error { return layout.DeleteObject(ctx, p.Bucket, name) })
}
