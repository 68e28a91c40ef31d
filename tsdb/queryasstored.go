package tsdb

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/tsdb/vote"
)

// AsStored is a value for SelectHints.Func that requests chunks exactly as they are stored. The
// chunks of a series may then overlap, be unsorted and contain duplicate samples, and a series may
// have no chunks during head truncation. Merging overlapping chunks takes four times as long as
// reading them.
const AsStored = "muster_as_stored"

// AsSpans is like AsStored, but a packed block may return a packed.Span in place of several chunks. It is for callers that
// only compare chunks and read their samples. A series may then have no chunk of its own in the selected times.
const AsSpans = "muster_as_spans"

func wantsStored(hints *storage.SelectHints) bool {
	return hints != nil && (hints.Func == AsStored || hints.Func == AsSpans)
}

// mergeChunks merges several queriers into one that deduplicates identical chunks and hides
// outvoted values.
func mergeChunks(qs []storage.ChunkQuerier) storage.ChunkQuerier {
	switch len(qs) {
	case 0:
		return storage.NoopChunkedQuerier()
	case 1:
		return qs[0]
	}
	merge := storage.NewCompactingChunkSeriesMergerWithFloatEncoding(storage.ChainedSeriesMerge, func() chunkenc.Encoding { return chunkenc.EncXOR })
	concatenate := storage.NewConcatenatingChunkSeriesMerger()
	if slices.ContainsFunc(qs, hasRulings) {
		merge, concatenate = vote.Apply(merge), vote.Apply(concatenate)
	}
	return mergedQuerier{storage.NewMergeChunkQuerier(qs, nil, merge), qs, concatenate}
}

// rulingsQuerier is the querier of a block with the origin blockdir.Rulings.
type rulingsQuerier struct{ storage.ChunkQuerier }

func (q rulingsQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	set := q.ChunkQuerier.Select(ctx, sorted, hints, ms...)
	if wantsStored(hints) {
		return set
	}
	return vote.WithoutTies(set)
}

func hasRulings(q storage.ChunkQuerier) bool {
	if cached, ok := q.(*querier); ok {
		q = cached.ChunkQuerier
	}
	_, ok := q.(rulingsQuerier)
	return ok
}

type mergedQuerier struct {
	storage.ChunkQuerier
	parts       []storage.ChunkQuerier
	concatenate storage.VerticalChunkSeriesMergeFunc
}

func (q mergedQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	if wantsStored(hints) {
		if slices.ContainsFunc(q.parts, hasRulings) { // they apply to the original chunks
			original := *hints
			original.Func, hints = AsStored, &original
		}
		return storage.NewMergeChunkQuerier(q.parts, nil, q.concatenate).Select(ctx, sorted, hints, ms...)
	}
	return q.ChunkQuerier.Select(ctx, sorted, hints, ms...)
}
