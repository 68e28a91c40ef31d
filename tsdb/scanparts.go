package tsdb

import (
	"context"
	"errors"
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// A scanLookup finds the entries of a Scan.
type scanLookup struct {
	scan     *Scan
	hints    *storage.SelectHints
	matchers []*labels.Matcher
	memory   *budget.Account
}

// add adds the series of a querier. It keeps only their references, unless deletions or rulings change their chunks.
func (l scanLookup) add(ctx context.Context, q storage.ChunkQuerier) error {
	if plain, ok := q.(plainQuerier); ok && plain.block.Meta().Stats.NumTombstones == 0 {
		return l.addBlock(ctx, plain.reader)
	}
	set := q.Select(ctx, false, l.hints, l.matchers...)
	stored, ok := set.(*storedSet)
	if !ok {
		return l.addCopies(ctx, set)
	}
	head := stored.q.db.Head()
	refs, err := l.expand(stored.refs, head.NumSeries())
	open := func() (partReader, error) { return newHeadPart(stored) }
	l.scan.addPart(refs, min(head.MinTime(), head.MinOOOTime()), head.MaxTime(), open)
	return err
}

func (l scanLookup) expand(p index.Postings, most uint64) ([]storage.SeriesRef, error) {
	refs, err := expand(p, most)
	if err != nil {
		return nil, err
	}
	return refs, l.memory.Charge(8 * int64(cap(refs)))
}

func (l scanLookup) addBlock(ctx context.Context, b promtsdb.BlockReader) error {
	ix, err := b.Index()
	if err != nil {
		return err
	}
	defer ix.Close() // it has only been read
	found, err := promtsdb.PostingsForMatchers(ctx, ix, l.matchers...)
	if err != nil {
		return err
	}
	meta, period := b.Meta(), l.scan.period
	refs, err := l.expand(found, meta.Stats.NumSeries)
	l.scan.addPart(refs, meta.MinTime, meta.MaxTime, func() (partReader, error) { return newBlockPart(b, period) })
	return err
}

func (l scanLookup) addCopies(ctx context.Context, set storage.ChunkSeriesSet) error {
	k := seriesKeeper{store: dedup.ChunkStore{Account: l.memory}}
	var it chunks.Iterator
	var read []dedup.Chunk
	for set.Next() {
		series := set.At()
		read = read[:0]
		for it = series.Iterator(it); it.Next(); {
			read = append(read, ChunkOf(it.At()))
		}
		if err := errors.Join(it.Err(), k.keep(ctx, series.Labels(), read)); err != nil {
			return err
		}
	}
	refs := make([]storage.SeriesRef, len(k.all))
	for i := range refs {
		refs[i] = storage.SeriesRef(i)
	}
	l.scan.addPart(refs, math.MinInt64, math.MaxInt64, func() (partReader, error) { return copiedPart(k.all), nil })
	return errors.Join(set.Err(), l.memory.Charge(k.uncharged+8*int64(len(refs))))
}

// ChunkOf converts a chunk that was read with AsStored.
func ChunkOf(m chunks.Meta) dedup.Chunk {
	return dedup.Chunk{MinTime: m.MinTime, MaxTime: m.MaxTime, Encoding: m.Chunk.Encoding(), Mapped: IsMapped(m), Data: m.Chunk.Bytes()}
}

// copiedPart has series by their references.
type copiedPart []dedup.Series

func (p copiedPart) read(ref storage.SeriesRef, all []dedup.Chunk) (labels.Labels, []dedup.Chunk, error) {
	return p[ref].Lset, append(all, p[ref].Chunks...), nil
}

func (copiedPart) Close() error { return nil }

// headPart reads the series of a storedSet without its querier's lock.
type headPart struct {
	set     storedSet
	inOrder inOrderReader
	metas   []chunks.Meta
}

func newHeadPart(of *storedSet) (*headPart, error) {
	reader, err := newHeadReader(of.q.db, of.mint, of.maxt)
	if err != nil {
		return nil, err
	}
	return &headPart{
		set:     storedSet{q: of.q, head: reader, indexes: reader.indexes[:len(of.indexes)]},
		inOrder: newInOrderReader(of.q.db.Head(), of.mint, of.maxt),
	}, nil
}

func (p *headPart) read(ref storage.SeriesRef, all []dedup.Chunk) (_ labels.Labels, _ []dedup.Chunk, err error) {
	ls, all, ok := p.inOrder.read(ref, all)
	if !ok {
		p.metas, err = p.set.readChunks(p.metas, ref)
		for _, m := range p.metas {
			all = append(all, ChunkOf(m))
		}
		ls = p.set.head.builder.Labels()
	}
	if p.set.q.hasEnded.Load() {
		err = p.set.q.read(func() {})
	}
	return ls, all, err
}

func (*headPart) Close() error { return nil }

// blockPart reads the series of a block without tombstones.
type blockPart struct {
	period  dedup.Period
	index   promtsdb.IndexReader
	chunks  promtsdb.ChunkReader
	builder labels.ScratchBuilder
	metas   []chunks.Meta
}

func newBlockPart(b promtsdb.BlockReader, period dedup.Period) (*blockPart, error) {
	ix, err := b.Index()
	if err != nil {
		return nil, err
	}
	data, err := b.Chunks()
	if err != nil {
		return nil, errors.Join(err, ix.Close())
	}
	return &blockPart{period: period, index: ix, chunks: data, builder: labels.NewScratchBuilder(16)}, nil
}

func (p *blockPart) read(ref storage.SeriesRef, all []dedup.Chunk) (labels.Labels, []dedup.Chunk, error) {
	if err := p.index.Series(ref, &p.builder, &p.metas); err != nil {
		return labels.EmptyLabels(), nil, err
	}
	for _, m := range p.metas {
		if !m.OverlapsClosedInterval(p.period.MinTime, p.period.MaxTime) {
			continue
		}
		var err error
		if m.Chunk, _, err = p.chunks.ChunkOrIterable(m); err != nil {
			return labels.EmptyLabels(), nil, err
		}
		all = append(all, ChunkOf(m))
	}
	return p.builder.Labels(), all, nil
}

func (p *blockPart) Close() error { return errors.Join(p.index.Close(), p.chunks.Close()) }
