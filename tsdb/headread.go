package tsdb

import (
	"context"
	"math"
	"runtime"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// headReader looks up head series by reference, which is much cheaper than a query.
type headReader struct {
	db *promtsdb.DB
	// indexes holds one reader for in-order chunks and one for out-of-order chunks. Both may have a
	// sample with the same timestamp.
	indexes [2]promtsdb.IndexReader
	chunks  *promtsdb.HeadAndOOOChunkReader
	builder labels.ScratchBuilder
	metas   []chunks.Meta
	its     []chunkenc.Iterator // chunk iterators of the most recently found series
	first   chunkenc.Iterator   // reusable iterator for the first chunk
}

func newHeadReader(db *promtsdb.DB, mint, maxt int64) (*headReader, error) {
	head := db.Head()
	inOrder, err := promtsdb.NewRangeHead(head, mint, maxt).Index()
	if err != nil {
		return nil, err
	}
	const none = math.MaxInt64 // Passing this value as the minimum time of in-order data makes the second index reader return only out-of-order chunks.
	return &headReader{
		db:      db,
		indexes: [2]promtsdb.IndexReader{inOrder, promtsdb.NewHeadAndOOOIndexReader(head, none, mint, maxt, 0)},
		chunks:  promtsdb.NewHeadAndOOOChunkReader(head, mint, maxt, nil, nil, 0),
		builder: labels.NewScratchBuilder(16),
	}, nil
}

// find returns an iterator over a series' head chunks that overlap the time range of the given
// samples, or nil if the index has no such chunks. The iterator is valid until the next call.
func (r *headReader) find(index promtsdb.IndexReader, group []deferredSample) chunkenc.Iterator {
	mint, maxt := timeRange(group)
	for range 2 { // retry once if a compaction has just moved the chunks to a block
		if !r.load(index, &group[0]) {
			return nil
		}
		if r.open(mint, maxt) {
			break
		}
	}
	return chain(r.its)
}

// open creates iterators for the series' chunks that overlap [mint, maxt], and reports whether all
// these chunks still exist.
func (r *headReader) open(mint, maxt int64) (all bool) {
	r.its, all = r.its[:0], true
	for _, m := range r.metas {
		if m.MaxTime < mint || maxt < m.MinTime {
			continue
		}
		c, several, _, err := r.chunk(m, false)
		switch {
		case err != nil:
			all = false
		case c == nil:
			r.its = append(r.its, several.Iterator(nil))
		case len(r.its) == 0:
			r.first = c.Iterator(r.first)
			r.its = append(r.its, r.first)
		default:
			r.its = append(r.its, c.Iterator(nil))
		}
	}
	return all
}

// chunk returns a single chunk, or an iterable over several overlapping chunks. If an open head
// chunk is copied, maxt is its last timestamp. If all out-of-order chunks of the series have been
// dropped, the TSDB (v0.317.1) panics with no lock held, and chunk converts the panic to
// ErrNotFound.
func (r *headReader) chunk(m chunks.Meta, copied bool) (c chunkenc.Chunk, several chunkenc.Iterable, maxt int64, err error) {
	defer func() {
		p := recover()
		if _, ok := p.(runtime.Error); ok {
			err = storage.ErrNotFound
		} else if p != nil {
			panic(p)
		}
	}()
	if copied {
		return r.chunks.ChunkOrIterableWithCopy(m)
	}
	c, several, err = r.chunks.ChunkOrIterable(m)
	return c, several, m.MaxTime, err
}

// load reads the series' chunk list and reports whether the series exists. It compares the labels,
// because the reference may be stale.
func (r *headReader) load(index promtsdb.IndexReader, s *deferredSample) bool {
	want := viewString(s.labels)
	if s.ref != 0 && index.Series(s.ref, &r.builder, &r.metas) == nil && labels.Equal(r.builder.Labels(), want) {
		return true
	}
	app := r.db.AppenderV2(context.Background())
	defer func() { _ = app.Rollback() }() // the appender was used only to look up a reference
	s.ref, _ = app.(storage.GetRef).GetRef(want, want.Hash())
	return s.ref != 0 && index.Series(s.ref, &r.builder, &r.metas) == nil
}
