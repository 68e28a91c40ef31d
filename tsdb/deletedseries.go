package tsdb

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/deleted"
)

// endedSeries returns the label hashes of the head series whose newest sample is deleted. They are not active.
func (e *engine) endedSeries(ctx context.Context, set deleted.Set) (map[uint64]bool, error) {
	ended, head := map[uint64]bool{}, e.db.Head()
	mint := min(head.MinTime(), head.MinOOOTime())
	if set = set.Overlapping(mint, math.MaxInt64); len(set) == 0 {
		return ended, nil
	}
	e.awaitQueryPause()
	blocks, q, err := e.reads.open(e.db, mint, math.MaxInt64)
	if err != nil {
		return nil, err
	}
	defer func() { _ = closeAll(append(blocks, q)) }()
	var it chunks.Iterator
	var samples chunkenc.Iterator
	for _, r := range set {
		all := q.Select(ctx, false, &storage.SelectHints{Start: mint, End: math.MaxInt64, DisableTrimming: true, Func: AsStored}, slices.Clone(r.Matchers)...)
		for ctx.Err() == nil && all.Next() {
			newest := int64(math.MinInt64)
			for it = all.At().Iterator(it); it.Next(); {
				c := it.At()
				if c.MaxTime == math.MaxInt64 { // the chunk is open
					for samples = c.Chunk.Iterator(samples); samples.Next() != chunkenc.ValNone; {
						c.MaxTime = samples.AtT()
					}
				}
				newest = max(newest, c.MaxTime)
			}
			if it.Err() != nil {
				return nil, it.Err()
			}
			if r.MinTime <= newest && newest <= r.MaxTime {
				ended[all.At().Labels().Hash()] = true
			}
		}
		if err := cmp.Or(all.Err(), ctx.Err()); err != nil {
			return nil, err
		}
	}
	return ended, nil
}
