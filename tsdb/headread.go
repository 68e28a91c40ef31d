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

// headReader looks series up in the head by reference, at a fraction of the cost of a query.
type headReader struct {
	db *promtsdb.DB
	// indexes know the chunks in order, and those out of order. Both may have a value for the same
	// time.
	indexes [2]promtsdb.IndexReader
	chunks  *promtsdb.HeadAndOOOChunkReader
	builder labels.ScratchBuilder
	metas   []chunks.Meta
	its     []chunkenc.Iterator // of the series that was found last
	first   chunkenc.Iterator   // the first of them, to be used again
}

func newHeadReader(db *promtsdb.DB, mint, maxt int64) (*headReader, error) {
	head := db.Head()
	inOrder, err := promtsdb.NewRangeHead(head, mint, maxt).Index()
	if err != nil {
		return nil, err
	}
	const none = math.MaxInt64 // from when on the second index has chunks in order, too
	return &headReader{
		db:      db,
		indexes: [2]promtsdb.IndexReader{inOrder, promtsdb.NewHeadAndOOOIndexReader(head, none, mint, maxt, 0)},
		chunks:  promtsdb.NewHeadAndOOOChunkReader(head, mint, maxt, nil, nil, 0),
		builder: labels.NewScratchBuilder(16),
	}, nil
}

// find gives an iterator over the samples of a series that an index knows, in the time of group; nil
// if there are none. It is valid until the next call.
func (r *headReader) find(index promtsdb.IndexReader, group []deferredSample) chunkenc.Iterator {
	mint, maxt := timeRange(group)
	for range 2 { // a cut drops chunks at most once meanwhile; their samples are in a block
		if !r.load(index, &group[0]) {
			return nil
		}
		if r.open(mint, maxt) {
			break
		}
	}
	return chain(r.its)
}

// open opens the chunks of metas in a time, and says whether all are still there.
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

// chunk gives a chunk, or several that overlap. If one that still grows is copied, maxt is its last
// time. The TSDB (v0.316.0) does not return an error but panics, with nothing locked, if the series had
// late chunks and all of them were dropped.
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

// load reads the series' list of chunks. It compares the labels, because the reference may be
// outdated.
func (r *headReader) load(index promtsdb.IndexReader, s *deferredSample) bool {
	want := viewString(s.labels)
	if s.ref != 0 && index.Series(s.ref, &r.builder, &r.metas) == nil && labels.Equal(r.builder.Labels(), want) {
		return true
	}
	app := r.db.AppenderV2(context.Background())
	defer func() { _ = app.Rollback() }() // nothing was appended
	s.ref, _ = app.(storage.GetRef).GetRef(want, want.Hash())
	return s.ref != 0 && index.Series(s.ref, &r.builder, &r.metas) == nil
}
