package overlap

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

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
		b.Thin = &thinned{ctx: ctx, pair: p, block: &b, tenant: tenant, others: others}
	}
	return b.Send(ctx, send)
}

// thinned is a block's series without the samples that other sources cover.
type thinned struct {
	storage.ChunkSeriesSet
	ctx    context.Context // of the Send, which the set does not outlive
	pair   *Pair
	block  *importer.ImportBlock
	tenant *tenantSource
	others openBlocks

	batch  []*pairSeries // starts with the current series
	ended  bool
	digest uint64
	err    error
}

type pairSeries struct {
	stored, shown labels.Labels
	chunks        []chunks.Meta
	preferred     samples
}

func (t *thinned) Apply(set storage.ChunkSeriesSet) storage.ChunkSeriesSet {
	t.ChunkSeriesSet = set
	return t
}

func (t *thinned) Digest() uint64 { return t.digest }

func (t *thinned) Next() bool {
	if len(t.batch) > 0 {
		t.batch = t.batch[1:]
	}
	if len(t.batch) == 0 && t.err == nil {
		t.err = t.readBatch()
	}
	return len(t.batch) > 0 && t.err == nil
}

func (t *thinned) At() storage.ChunkSeries {
	metas := t.batch[0].chunks
	return &storage.ChunkSeriesEntry{Lset: t.batch[0].stored, ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
		return storage.NewListChunkSeriesIterator(metas...)
	}}
}

func (t *thinned) Err() error { return cmp.Or(t.err, t.ChunkSeriesSet.Err()) }

func (t *thinned) readBatch() error {
	var grouped []*pairSeries
	show := t.block.Shown()
	for size := 0; !t.ended && size < batchSamples && len(t.batch) < batchSeries; {
		t.ended = !t.ChunkSeriesSet.Next()
		if t.ended {
			break
		}
		at := t.ChunkSeriesSet.At()
		metas, err := storage.ExpandChunks(at.Iterator(nil))
		if err != nil {
			return err
		}
		for _, m := range metas {
			size += m.Chunk.NumSamples()
		}
		s := &pairSeries{stored: at.Labels(), shown: show(at.Labels()), chunks: metas}
		t.batch = append(t.batch, s)
		if t.pair.HA.hasGroup(s.shown) && s.shown.Has(model.MetricNameLabel) {
			grouped = append(grouped, s)
		}
	}
	return t.thin(grouped)
}

func (t *thinned) thin(batch []*pairSeries) error {
	if len(batch) == 0 {
		return nil
	}
	t.tenant.giveUpAfter(inHalves(batch, func(some []*pairSeries) error { return t.prefer(t.tenant, some) }))
	for _, other := range t.others {
		err := t.prefer(other, batch)
		if err != nil {
			return err
		}
	}
	before, after := t.pair.continues(t.block)
	for _, s := range batch {
		if len(s.preferred) == 0 {
			continue
		}
		own, err := decode(s.chunks, t.block.Times())
		if err != nil {
			return err
		}
		kept, omitted := s.preferred.withEdges(own, before, after).fill(own)
		t.pair.LeftOut += uint64(len(own) - len(kept))
		if len(omitted) > 0 {
			t.digest += xxhash.Sum64String(fmt.Sprint(labels.StableHash(s.shown), omitted))
		}
		s.preferred = nil
		s.chunks, err = without(s.chunks, omitted)
		if err != nil {
			return err
		}
	}
	return nil
}

// prefer fills the gaps in the preferred samples from a source.
func (t *thinned) prefer(from source, batch []*pairSeries) error {
	byLabels := map[string][]*pairSeries{}
	for _, s := range batch {
		key := string(s.shown.Bytes(nil))
		byLabels[key] = append(byLabels[key], s)
	}
	within := widen(t.block.Times())
	return from.read(t.ctx, []selector{selectorOf(batch)}, within, func(_ int, ls labels.Labels, metas []chunks.Meta) error {
		for _, s := range byLabels[string(ls.Bytes(nil))] {
			more, err := decode(metas, within)
			if err != nil {
				return err
			}
			if len(s.preferred) > 0 {
				more, _ = s.preferred.fill(more)
				more = append(more, s.preferred...).sorted()
			}
			s.preferred = more
		}
		return nil
	})
}

// selectorOf matches all series of a batch. They are neighbours in an index, so it usually matches few others.
func selectorOf(batch []*pairSeries) selector {
	all := selector{}
	for _, s := range batch {
		s.shown.Range(func(l labels.Label) { all[l.Name] = append(all[l.Name], l.Value) })
	}
	for name, values := range all {
		if len(values) < len(batch) {
			delete(all, name)
			continue
		}
		slices.Sort(values)
		all[name] = slices.Compact(values)
	}
	return all
}
