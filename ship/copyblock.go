package ship

import (
	"context"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/ship/merge"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// A blockCopy describes the copy of one block without its deleted samples.
type blockCopy struct {
	from, to string // directories
	id       ulid.ULID
	samples  uint64 // number of samples that the original must have; 0 if unknown
	// read returns the series to which the filter applies. If it is nil, these are all series.
	read    func(context.Context, *blockdir.Reader) storage.ChunkSeriesSet
	filter  deletionFilter
	omitted tombstones.Intervals // from all series
}

// removed returns the times of a series that the copy lacks.
func (c blockCopy) removed(ls labels.Labels) tombstones.Intervals {
	times := slices.Clone(c.omitted)
	for _, one := range c.filter.times(ls) {
		times = times.Add(one)
	}
	return times
}

// copyBlock writes and verifies a copy. It also returns the options for splitting the copy.
func copyBlock(ctx context.Context, c blockCopy) (merge.Result, merge.Options, error) {
	o := merge.Options{Merge: dedup.MergeChunks, Progress: func(int64) error { return nil }, Deleted: c.removed}
	block, err := blockdir.Open(c.from)
	if err != nil {
		return merge.Result{}, o, err
	}
	defer block.Close()
	o.SegmentBytes = min(block.Size()+minSegmentBytes, maxSegmentBytes)
	in := merge.Input{Samples: c.samples}
	if c.read != nil {
		in.Series = c.read(ctx, block)
	} else {
		in.Series = block.AllSeries(ctx)
	}
	out, err := merge.Write(ctx, c.to, c.id, []merge.Input{in}, o)
	return out, o, err
}
