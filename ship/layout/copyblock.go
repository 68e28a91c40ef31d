package layout

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/ship/merge"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// BlockCopy describes the copy of one block without its deleted samples.
type BlockCopy struct {
	From, To string // directories
	ID       ulid.ULID
	Samples  uint64 // number of samples that the original must have; 0 if unknown
	// Read returns the series to which the filter applies. If it is nil, these are all series.
	Read    func(context.Context, *blockdir.Reader) storage.ChunkSeriesSet
	Filter  DeletionFilter
	Omitted tombstones.Intervals // from all series
}

// Removed returns the times of a series that the copy lacks.
func (c BlockCopy) Removed(ls labels.Labels) tombstones.Intervals {
	times := slices.Clone(c.Omitted)
	for _, one := range c.Filter.Times(ls) {
		times = times.Add(one)
	}
	return times
}

// CopyBlock writes and verifies a copy. It also returns the options for splitting the copy.
func CopyBlock(ctx context.Context, c BlockCopy) (merge.Result, merge.Options, error) {
	o := merge.Options{Merge: dedup.MergeChunks, Progress: func(int64) error { return nil }, Deleted: c.Removed}
	block, err := blockdir.Open(c.From)
	if err != nil {
		return merge.Result{}, o, err
	}
	defer block.Close()
	o.SegmentBytes = min(block.Size()+MinSegmentBytes, MaxSegmentBytes)
	in := merge.Input{Samples: c.Samples}
	if c.Read != nil {
		in.Series = c.Read(ctx, block)
	} else {
		in.Series = block.AllSeries(ctx)
	}
	out, err := merge.Write(ctx, c.To, c.ID, []merge.Input{in}, o)
	return out, o, err
}

// The chunk files of a merged block are preallocated at a size between these limits.
const (
	MinSegmentBytes = 64 << 10
	MaxSegmentBytes = 512 << 20
)

// ChunkBytes returns the size of a block's readable chunk files, as they would be uploaded.
func ChunkBytes(b blockdir.Block) (n int64) {
	if sizes, ok := blockdir.PackedSizes(b.BlockMeta); ok {
		return sizes.Plain
	}
	entries, _ := os.ReadDir(filepath.Join(b.Dir, ChunksName))
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			n += info.Size()
		}
	}
	return n
}
