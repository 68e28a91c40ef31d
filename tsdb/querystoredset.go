package tsdb

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/util/annotations"
)

// inOrderPart is the TSDB's querier for the in-order samples of a head. During head truncation, its
// mint is later than the query's, and the earlier samples are in a block.
type inOrderPart struct {
	storage.ChunkQuerier
	mint int64
}

// storedSet is a set of head series that returns their chunks exactly as stored. Without
// read-ahead, chunks are looked up only when they are iterated. The TSDB's own querier must stay
// open while the set is in use, because it keeps a compaction from dropping chunks that are not in
// any of the query's blocks.
type storedSet struct {
	q          *headQuerier
	mint, maxt int64
	head       *headReader
	indexes    []promtsdb.IndexReader // the in-order index, and the out-of-order index if needed
	refs       index.Postings
	ahead      readAhead
	current    *storedSeries
	err        error
}

// selectStored returns a series set that reads head chunks exactly as stored, or nil if the Select
// requires the TSDB to trim or merge chunks.
func (q *headQuerier) selectStored(ctx context.Context, sorted bool, hints *storage.SelectHints, ms []*labels.Matcher) storage.ChunkSeriesSet {
	if hints == nil || !hints.DisableTrimming {
		return nil
	}
	head, mint, maxt, indexes := q.db.Head(), max(q.mint, hints.Start), min(q.maxt, hints.End), 1
	part, inOrder := q.ChunkQuerier.(inOrderPart)
	switch deleted, err := head.Tombstones(); {
	case (wantsStored(hints) || hints.Func == "series") && hasLateSamples(head, mint, maxt):
		indexes = 2
	case inOrder && mint > head.MaxTime(): // targets compare future windows
		return storage.EmptyChunkSeriesSet()
	case inOrder && err == nil && deleted.Total() == 0:
		mint = max(mint, part.mint)
	default:
		return nil
	}
	reader, err := newHeadReader(q.db, mint, maxt)
	if err != nil {
		return storage.ErrChunkSeriesSet(err)
	}
	refs, err := promtsdb.PostingsForMatchers(ctx, reader.indexes[0], ms...)
	if err != nil {
		return storage.ErrChunkSeriesSet(err)
	}
	s := &storedSet{q: q, mint: mint, maxt: maxt, head: reader, indexes: reader.indexes[:indexes], refs: refs}
	if sorted {
		s.refs = orderedIndex{reader.indexes[0], &q.reads.order, head.NumSeries(), progressSteps(ctx)}.SortedPostings(ctx, refs)
		s.ahead = newReadAhead(ctx, s.refs, hints.Func != "series")
	}
	return s
}

func (s *storedSet) Next() bool {
	for s.err == nil {
		if s.current = s.ahead.next(s); s.current == nil {
			if s.err != nil || !s.refs.Next() {
				return false
			}
			s.current = &storedSeries{set: s, ref: s.refs.At()}
		}
		found := !s.current.labels.IsEmpty()
		if s.current.dropped {
			continue
		}
		if !found {
			s.err = s.q.read(func() { found = s.find(s.current) })
		}
		if found {
			return true
		}
	}
	return false
}

// find loads the labels of a series. It returns false if the series was dropped or has no chunks in
// the queried range.
func (s *storedSet) find(series *storedSeries) bool {
	for _, index := range s.indexes {
		if index.Series(series.ref, &s.head.builder, &s.head.metas) == nil && len(s.head.metas) > 0 {
			series.labels = s.head.builder.Labels()
			return true
		}
	}
	return false
}

func (s *storedSet) At() storage.ChunkSeries           { return s.current }
func (s *storedSet) Err() error                        { return errors.Join(s.err, s.refs.Err()) }
func (s *storedSet) Warnings() annotations.Annotations { return nil }

// appendChunks appends the in-order chunks of a series, followed by its out-of-order chunks.
func (s *storedSet) appendChunks(all []chunks.Meta, ref storage.SeriesRef) ([]chunks.Meta, error) {
	r := s.head
	for _, index := range s.indexes {
		if err := index.Series(ref, &r.builder, &r.metas); errors.Is(err, storage.ErrNotFound) {
			return nil, nil // the series was dropped from the head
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

// readChunks is like appendChunks, but tries again if a running compaction has just dropped chunks.
func (s *storedSet) readChunks(buffer []chunks.Meta, ref storage.SeriesRef) ([]chunks.Meta, error) {
	all, err := s.appendChunks(buffer[:0], ref)
	if errors.Is(err, storage.ErrNotFound) {
		return s.appendChunks(nil, ref)
	}
	return all, err
}

// storedSeries is a series of a storedSet.
type storedSeries struct {
	set     *storedSet
	ref     storage.SeriesRef
	labels  labels.Labels // series labels; empty until the series has been looked up
	chunks  []chunks.Meta // chunks of the series, if they were prefetched
	dropped bool          // whether read-ahead excluded the series from the result
}

func (s *storedSeries) Labels() labels.Labels { return s.labels }

func (s *storedSeries) Iterator(reuse chunks.Iterator) chunks.Iterator {
	it, ok := reuse.(*storedChunks)
	if !ok {
		it = &storedChunks{}
	}
	*it = (storedChunks{all: it.all[:0]})
	if len(s.chunks) > 0 {
		it.all = append(it.all, s.chunks...)
		return it
	}
	ended := s.set.q.read(func() { it.all, it.err = s.set.readChunks(it.all, s.ref) })
	if ended != nil {
		it.err = ended
	}
	return it
}

// storedChunks iterates over the chunks of a storedSeries.
type storedChunks struct {
	all  []chunks.Meta
	read int
	err  error
}

func (c *storedChunks) Next() bool {
	c.read++
	return c.read <= len(c.all)
}

func (c *storedChunks) At() chunks.Meta { return c.all[c.read-1] }
func (c *storedChunks) Err() error      { return c.err }
