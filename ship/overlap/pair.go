package overlap

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ship/importer"
)

// HA holds a tenant's ha settings. It is empty if they are off.
type HA struct {
	ReplicaLabel  string
	ClusterLabels []string
	// Omitted is true if the import omits the replica label, and so declares that the blocks are a pair's.
	Omitted bool
}

func (h HA) hasGroup(ls labels.Labels) bool {
	return h.ReplicaLabel != "" && !slices.ContainsFunc(h.ClusterLabels, func(name string) bool { return !ls.Has(name) })
}

// server returns the replica that wrote a block, if the block names it.
func (h HA) server(b *importer.ImportBlock) string { return b.Thanos.Labels[h.ReplicaLabel] }

// arePair reports whether two blocks may come from different servers of one group, at about the same time.
func (h HA) arePair(a, b *importer.ImportBlock) bool {
	switch {
	case !labels.Equal(a.Added, b.Added):
		return false
	case h.server(a) != h.server(b):
		return intersects(widen(a.Times()), b.Times())
	}
	return h.server(a) == "" && intersects(a.Times(), b.Times())
}

// widen adds the times whose samples can cover those at the edges.
func widen(s span) span { return span{Mint: s.Mint - maxInterval, Maxt: s.Maxt + maxInterval} }

// Pair sends blocks, with only one server's samples for each series and time. It prefers the tenant's samples, and
// then those of earlier blocks. It reads these blocks from the disk, because queries may not see them yet.
type Pair struct {
	HA     HA
	Tenant Tenant
	// LeftOut counts the samples that Send has left out.
	LeftOut uint64

	all     []*importer.ImportBlock
	earlier []*importer.ImportBlock // imported by this run or a former one
}

// Prepare takes the blocks that are already imported, and those to send. It sorts all blocks of one server before
// those of the next, so that every run prefers the same server.
func (p *Pair) Prepare(present, missing []importer.ImportBlock) {
	if !p.HA.Omitted {
		return
	}
	for _, blocks := range [][]importer.ImportBlock{present, missing} {
		slices.SortStableFunc(blocks, func(a, b importer.ImportBlock) int { return cmp.Compare(p.HA.server(&a), p.HA.server(&b)) })
		for i := range blocks {
			p.all = append(p.all, &blocks[i])
		}
	}
	p.earlier = slices.Clone(p.all[:len(present)])
}

// continues reports whether a block's server has blocks right before and after it.
func (p *Pair) continues(b *importer.ImportBlock) (before, after bool) {
	for _, other := range p.all {
		if p.HA.server(other) == p.HA.server(b) && labels.Equal(other.Added, b.Added) && intersects(widen(b.Times()), other.Times()) {
			before = before || other.MaxTime <= b.MinTime
			after = after || other.MinTime >= b.MaxTime
		}
	}
	return before, after
}

// Send is like ImportBlock.Send.
func (p *Pair) Send(ctx context.Context, b importer.ImportBlock, send func(io.Reader) error) (uint64, error) {
	if !p.HA.Omitted {
		return b.Send(ctx, send)
	}
	others, err := open(slices.DeleteFunc(slices.Clone(p.earlier), func(other *importer.ImportBlock) bool { return !p.HA.arePair(&b, other) })...)
	defer others.close()
	if err != nil {
		return 0, err
	}
	p.earlier = append(p.earlier, new(b))
	tenant := newTenantSource(ctx, p.Tenant, widen(b.Times()))
	if len(others)+len(tenant.metrics) > 0 {
		b.Thin = &thinned{show: b.Shown(), thin: func(batch []*thinSeries) (uint64, error) { return p.thin(ctx, &b, tenant, others, batch) }}
	}
	return b.Send(ctx, send)
}

// thin removes the samples of a block that the tenant or other blocks cover.
func (p *Pair) thin(ctx context.Context, b *importer.ImportBlock, tenant *tenantSource, others openBlocks, batch []*thinSeries) (digest uint64, _ error) {
	batch = slices.DeleteFunc(batch, func(s *thinSeries) bool { return !p.HA.hasGroup(s.shown) })
	within := widen(b.Times())
	tenant.giveUpAfter(inHalves(batch, func(some []*thinSeries) error { return readSame(ctx, tenant, some, within, prefer) }))
	for _, other := range others {
		err := readSame(ctx, other, batch, within, prefer)
		if err != nil {
			return 0, err
		}
	}
	before, after := p.continues(b)
	for _, s := range batch {
		if len(s.preferred) == 0 {
			continue
		}
		own, err := decode(s.chunks, b.Times())
		if err != nil {
			return 0, err
		}
		kept, omitted := s.preferred.withEdges(own, before, after).fill(own)
		p.LeftOut += uint64(len(own) - len(kept))
		if len(omitted) > 0 {
			digest += xxhash.Sum64String(fmt.Sprint(labels.StableHash(s.shown), omitted))
		}
		s.preferred = nil
		s.chunks, err = without(s.chunks, omitted)
		if err != nil {
			return 0, err
		}
	}
	return digest, nil
}

// prefer fills the gaps in a series' preferred samples.
func prefer(s *thinSeries, more samples) {
	if len(s.preferred) > 0 {
		more, _ = s.preferred.fill(more)
		more = append(more, s.preferred...).sorted()
	}
	s.preferred = more
}
