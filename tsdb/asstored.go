package tsdb

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/util/annotations"
)

// AsStored is a Func of a selection's hints. It asks for whole chunks as they are stored. Those of a
// series may then overlap, come in any order and have a sample twice, and a series may have none.
// To make chunks that do not overlap takes four times as long as to read them.
const AsStored = "muster_as_stored"

func wantsStored(hints *storage.SelectHints) bool { return hints != nil && hints.Func == AsStored }

// mergeChunks reads several queriers as one, and equal chunks once.
func mergeChunks(qs []storage.ChunkQuerier) storage.ChunkQuerier {
	switch len(qs) {
	case 0:
		return storage.NoopChunkedQuerier()
	case 1:
		return qs[0]
	}
	merge := storage.NewCompactingChunkSeriesMergerWithFloatEncoding(storage.ChainedSeriesMerge, func() chunkenc.Encoding { return chunkenc.EncXOR })
	return mergedQuerier{storage.NewMergeChunkQuerier(qs, nil, merge), qs}
}

type mergedQuerier struct {
	storage.ChunkQuerier
	parts []storage.ChunkQuerier
}

func (q mergedQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	if wantsStored(hints) {
		return storage.NewMergeChunkQuerier(q.parts, nil, storage.NewConcatenatingChunkSeriesMerger()).Select(ctx, sorted, hints, ms...)
	}
	return q.ChunkQuerier.Select(ctx, sorted, hints, ms...)
}

// storedSet are series of a head that has late samples. Their chunks are looked up only if somebody
// asks for them. The TSDB's own querier must be open meanwhile: a cut waits for it before it drops
// chunks that are in none of the blocks which were opened with it.
type storedSet struct {
	head   *headReader
	refs   index.Postings
	labels labels.Labels
}

func selectStored(ctx context.Context, db *promtsdb.DB, order *labelOrder, mint, maxt int64, ms []*labels.Matcher) storage.ChunkSeriesSet {
	head, err := newHeadReader(db, mint, maxt)
	if err != nil {
		return storage.ErrChunkSeriesSet(err)
	}
	refs, err := promtsdb.PostingsForMatchers(ctx, head.indexes[0], ms...)
	if err != nil {
		return storage.ErrChunkSeriesSet(err)
	}
	return &storedSet{head: head, refs: orderedIndex{head.indexes[0], order, db.Head().NumSeries()}.SortedPostings(refs)}
}

func (s *storedSet) Next() bool {
	for s.refs.Next() {
		if s.head.indexes[0].Series(s.refs.At(), &s.head.builder, nil) == nil { // else it was dropped
			s.labels = s.head.builder.Labels()
			return true
		}
	}
	return false
}

func (s *storedSet) At() storage.ChunkSeries {
	ref := s.refs.At()
	return &storage.ChunkSeriesEntry{Lset: s.labels, ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
		all, err := s.head.stored(ref)
		if errors.Is(err, storage.ErrNotFound) { // a cut that was under way has dropped some; it does so once
			all, err = s.head.stored(ref)
		}
		if err != nil {
			return failedChunks{err}
		}
		return storage.NewListChunkSeriesIterator(all...)
	}}
}

func (s *storedSet) Err() error                        { return s.refs.Err() }
func (s *storedSet) Warnings() annotations.Annotations { return nil }

type failedChunks struct{ err error }

func (failedChunks) Next() bool      { return false }
func (failedChunks) At() chunks.Meta { return chunks.Meta{} }
func (f failedChunks) Err() error    { return f.err }

// stored gives the chunks of a series: those in order, and then the late ones.
func (r *headReader) stored(ref storage.SeriesRef) (all []chunks.Meta, err error) {
	for _, index := range r.indexes {
		if err := index.Series(ref, &r.builder, &r.metas); errors.Is(err, storage.ErrNotFound) {
			return nil, nil // it was dropped
		} else if err != nil {
			return nil, err
		}
		for _, m := range r.metas {
			c, several, maxt, err := r.chunk(m, true)
			if err != nil {
				return nil, err
			}
			if c != nil {
				all = append(all, chunks.Meta{Chunk: c, MinTime: m.MinTime, MaxTime: maxt})
				continue
			}
			merged, err := storage.ExpandChunks(storage.NewSeriesToChunkEncoder(&storage.SeriesEntry{SampleIteratorFn: several.Iterator}).Iterator(nil))
			if err != nil {
				return nil, err
			}
			all = append(all, merged...)
		}
	}
	return all, nil
}
