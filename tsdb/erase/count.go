package erase

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// Count is the number of samples that a deletion removes from one window of a block.
type Count struct {
	// Final is the revision at which the deletion became final.
	Final uint64 `json:"final"`
	// MinTime and MaxTime are the inclusive bounds of the samples.
	MinTime int64  `json:"min_time"`
	MaxTime int64  `json:"max_time"`
	Samples uint64 `json:"samples"`
}

// CountDeleted counts the deleted samples of the block in dir. Each counts for the deletion that became final first.
func CountDeleted(ctx context.Context, dir string, set deleted.Set, windowMs int64) (counts []Count, _ error) {
	b, err := blockdir.Open(dir)
	if err != nil {
		return nil, err
	}
	defer b.Close()
	set = set.Overlapping(b.Meta().MinTime, b.Meta().MaxTime-1)
	slices.SortStableFunc(set, func(x, y deleted.Record) int { return cmp.Compare(x.Final, y.Final) })
	for i, r := range set {
		windows := map[int64]*Count{}
		err := eachDeleted(ctx, b.Querier, r, set[:i], func(t int64) {
			c := windows[t/windowMs]
			if c == nil {
				c = &Count{Final: r.Final, MinTime: t, MaxTime: t}
				windows[t/windowMs] = c
			}
			c.MinTime = min(c.MinTime, t)
			c.MaxTime = max(c.MaxTime, t)
			c.Samples++
		})
		if err != nil {
			return nil, err
		}
		for _, c := range windows {
			counts = append(counts, *c)
		}
	}
	return counts, nil
}

// eachDeleted visits the timestamp of each sample that r deletes, unless an earlier record does.
func eachDeleted(ctx context.Context, q storage.ChunkQuerier, r deleted.Record, earlier deleted.Set, visit func(int64)) error {
	var throttle pace.Throttle
	var samples chunkenc.Iterator
	all := q.Select(ctx, false, &storage.SelectHints{Start: r.MinTime, End: r.MaxTime, DisableTrimming: true}, slices.Clone(r.Matchers)...)
	for all.Next() {
		throttle.Wait()
		counted := earlier.Times(all.At().Labels())
		it := all.At().Iterator(nil)
		for it.Next() {
			samples = it.At().Chunk.Iterator(samples)
			for samples.Next() != chunkenc.ValNone {
				t := samples.AtT()
				isCounted := slices.ContainsFunc(counted, func(in tombstones.Interval) bool { return in.InBounds(t) })
				if r.MinTime <= t && t <= r.MaxTime && !isCounted {
					visit(t)
				}
			}
		}
		if err := cmp.Or(it.Err(), ctx.Err()); err != nil {
			return err
		}
	}
	return all.Err()
}
