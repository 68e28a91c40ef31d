package tsdb

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
)

// Lender has memory, in bytes, with which a selection may read ahead.
type Lender interface {
	// Borrow says whether the selection may use n more. If not, it is slower.
	Borrow(n int64) bool
	Refund(n int64)
}

// Unwanted says whether a series with these chunks of a head may be left out. It must not block.
type Unwanted func(labels.Labels, []chunks.Meta) bool

type readAheadKey struct{}

// WithReadAhead returns a context in which sorted selections of many series read ahead. What one has borrowed
// is refunded after its last series; if it ends earlier, the lender sees to that.
//
// unwanted may be nil. It is asked only about series that are read ahead, while they are in the processor's cache.
func WithReadAhead(ctx context.Context, from Lender, unwanted Unwanted) context.Context {
	return context.WithValue(ctx, readAheadKey{}, readAhead{lender: from, unwanted: unwanted})
}

// readAhead reads a window of a storedSet's next series in the order of their references, which is that
// of their creation and so of their memory. In the order of the labels, every series lies on other pages
// than the one before, and takes more than twice as long to read.
type readAhead struct {
	lender     Lender // nil: nothing is read ahead
	unwanted   Unwanted
	withChunks bool
	size       int // of a window, in series
	left       int // series that were in no window yet

	window   []storedSeries // those of it that were not given out yet
	borrowed int64
	order    []uint64 // reference and place of each series of the window
}

const (
	// A window is a part of the selection, so that it has runs of series that were created together.
	windowShare = 4
	minWindow   = 1 << 10
	placeBits   = 17 // references have at most 40
	maxWindow   = 1 << placeBits
	// windowSeriesBytes is what a series of a window takes on average. Where series have more, not all are
	// read ahead: there the time to find them matters less.
	windowSeriesBytes = 512
	// What a series and a chunk of a window take, besides the chunk's bytes.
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

// next returns the set's next series, which may not have been found yet; nil if no more are read ahead.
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

// fill makes a window of the next n series. One whose chunks cannot be read fails when they are asked for.
func (r *readAhead) fill(s *storedSet, n int) {
	r.window, r.order = make([]storedSeries, 0, n), slices.Grow(r.order[:0], n)
	for len(r.window) < n && s.refs.Next() {
		r.order = append(r.order, uint64(s.refs.At())<<placeBits|uint64(len(r.window)))
		r.window = append(r.window, storedSeries{set: s, ref: s.refs.At()})
	}
	slices.Sort(r.order)
	var free []chunks.Meta // empty, with room for the chunks of many series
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
