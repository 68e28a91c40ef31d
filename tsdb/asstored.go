package tsdb

import (
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// AsStored is a Func of a selection's hints. It asks for whole chunks as they are stored. Those of a
// series may then overlap, come in any order and have a sample twice, and a series may have none while a cut drops them.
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
