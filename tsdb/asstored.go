package tsdb

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// AsStored is a value for SelectHints.Func that requests chunks exactly as they are stored. The
// chunks of a series may then overlap, be unsorted and contain duplicate samples, and a series may
// have no chunks during head truncation. Merging overlapping chunks takes four times as long as
// reading them.
const AsStored = "muster_as_stored"

func wantsStored(hints *storage.SelectHints) bool { return hints != nil && hints.Func == AsStored }

// mergeChunks merges several queriers into one that deduplicates identical chunks.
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
