package vote

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

type markCopiesKey struct{}

// WithMarkedCopies returns the context for a Select whose chunks go into polls. Other reads get fetched
// chunks unmarked, so that they stay identical to the chunks of their source.
func WithMarkedCopies(ctx context.Context) context.Context {
	return context.WithValue(ctx, markCopiesKey{}, true)
}

// Copies is the querier of a block that was fetched from other nodes.
type Copies struct{ storage.ChunkQuerier }

// Select marks each chunk as a Copy if ctx comes from WithMarkedCopies.
func (q Copies) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	set := q.ChunkQuerier.Select(ctx, sorted, hints, ms...)
	if ctx.Value(markCopiesKey{}) == nil {
		return set
	}
	return mappedSet{set, func(all []chunks.Meta) (_ []chunks.Meta, err error) {
		for i := 0; i < len(all) && err == nil; i++ {
			all[i], err = AsCopy(all[i])
		}
		return all, err
	}}
}

// WithoutTies removes the records of ties, which a reader that ignores marks would take for samples.
func WithoutTies(set storage.ChunkSeriesSet) storage.ChunkSeriesSet {
	return mappedSet{set, func(all []chunks.Meta) ([]chunks.Meta, error) {
		return slices.DeleteFunc(all, func(c chunks.Meta) bool { return MarkOf(c.Chunk.Bytes()) == Tied }), nil
	}}
}

// mappedSet changes the chunks of each series.
type mappedSet struct {
	storage.ChunkSeriesSet
	change func([]chunks.Meta) ([]chunks.Meta, error)
}

func (s mappedSet) At() storage.ChunkSeries {
	series := s.ChunkSeriesSet.At()
	return &storage.ChunkSeriesEntry{Lset: series.Labels(), ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
		all, err := storage.ExpandChunks(series.Iterator(nil))
		if err == nil {
			all, err = s.change(all)
		}
		if err != nil {
			return failedIterator{err}
		}
		return storage.NewListChunkSeriesIterator(all...)
	}}
}

type failedIterator struct{ err error }

func (failedIterator) At() chunks.Meta { return chunks.Meta{} }
func (failedIterator) Next() bool      { return false }
func (f failedIterator) Err() error    { return f.err }
