package tsdb

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
)

// A Lender provides memory, in bytes, that a Select may use to read ahead.
type Lender interface {
	// Borrow reports whether the Select may use n more bytes. If not, the Select continues more
	// slowly, without read-ahead.
	Borrow(n int64) bool
	Refund(n int64)
}

// Unwanted reports whether a head series with the given chunks may be omitted from the result. It
// must not block.
type Unwanted func(labels.Labels, []chunks.Meta) bool

type readAheadKey struct{}

// WithReadAhead returns a context in which a sorted Select of many series prefetches its upcoming
// series, using memory borrowed from the Lender. The Select gives that memory back after the last
// series. If the Select ends early, the Lender must reclaim the memory itself.
//
// The Unwanted callback may be nil. It is called only for prefetched series, while they are in the CPU
// cache.
func WithReadAhead(ctx context.Context, from Lender, unwanted Unwanted) context.Context {
	return context.WithValue(ctx, readAheadKey{}, readAhead{lender: from, unwanted: unwanted})
}

// readAhead prefetches a batch (a window) of a query's upcoming head series in reference order,
// which matches their creation order and thus their layout in memory. In label order, consecutive
// series are on different memory pages and take more than twice as long to read.
type readAhead struct {
	lender     Lender // source of memory for prefetching; nil disables read-ahead
	unwanted   Unwanted
	withChunks bool
	size       int // number of series prefetched in one batch
	left       int // number of selected series that have not been prefetched yet

	window   []storedSeries // prefetched series that have not been returned yet
	borrowed int64
	order    []uint64 // sort keys that combine each series' reference with its position in the batch
}

const (
	// One prefetched batch covers 1/windowShare of the selected series, so that it contains runs of
	// series that were created together.
	windowShare = 4
	minWindow   = 1 << 10
	placeBits   = 17 // bits of a sort key for the position in the batch; the series reference needs at most 40
	maxWindow   = 1 << placeBits
	// windowSeriesBytes is the average memory budget per prefetched series. If series are larger,
	// only some are read ahead; for large series the lookup time matters less.
	windowSeriesBytes = 512
	// Memory overhead of a prefetched series and chunk, excluding the chunk's data.
	heldSeriesBytes, heldChunkBytes = 64, 128
)

func newReadAhead(ctx context.Context, refs index.Postings, withChunks bool) readAhead {
	r, _ := ctx.Value(readAheadKey{}).(readAhead)
	list, ok := refs.(interface{ Len() int })
	if !ok || list.Len() < windowShare*minWindow {
		return readAhead{}
	}
	r.withChunks, r.size, r.left = withChunks, min(list.Len()/windowShare+1, maxWindow), list.Len()
	return r
}

// next returns the set's next series, whose labels may not have been looked up yet. It returns nil
// when read-ahead has ended.
func (r *readAhead) next(s *storedSet) *storedSeries {
	if len(r.window) == 0 && r.lender != nil {
		r.lender.Refund(r.borrowed)
		n := min(r.size, r.left)
		if r.borrowed = int64(n) * windowSeriesBytes; n == 0 || !r.lender.Borrow(r.borrowed) {
			*r = readAhead{}
			return nil
		}
		r.left -= n
		s.err = s.q.read(func() { r.fill(s, n) })
	}
	if len(r.window) == 0 {
		return nil
	}
	first := &r.window[0]
	r.window = r.window[1:]
	return first
}

// fill prefetches the next n series. If the chunks of a series cannot be read, the error is
// reported later, when they are iterated.
func (r *readAhead) fill(s *storedSet, n int) {
	r.window, r.order = make([]storedSeries, 0, n), slices.Grow(r.order[:0], n)
	for len(r.window) < n && s.refs.Next() {
		r.order = append(r.order, uint64(s.refs.At())<<placeBits|uint64(len(r.window)))
		r.window = append(r.window, storedSeries{set: s, ref: s.refs.At()})
	}
	slices.Sort(r.order)
	var free []chunks.Meta // empty slice with spare capacity for the chunks of many series
	room := r.borrowed - int64(n)*heldSeriesBytes
	for _, key := range r.order {
		series := &r.window[key%maxWindow]
		if series.dropped = !s.find(series); series.dropped {
			continue
		}
		var found []chunks.Meta
		if r.withChunks {
			if cap(free) == 0 {
				free = make([]chunks.Meta, 0, minWindow)
			}
			if found, _ = s.appendChunks(free, series.ref); len(found) == 0 {
				continue
			}
		}
		if series.dropped = r.unwanted != nil && r.unwanted(series.labels, found); series.dropped {
			continue
		}
		series.chunks, free = found, found[len(found):]
		for _, c := range series.chunks {
			room -= heldChunkBytes + int64(len(c.Chunk.Bytes()))
		}
		if room <= 0 {
			return
		}
	}
}
