package concat

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// seriesPerCheck is the number of series that are copied between two calls of Write's proceed function.
const seriesPerCheck = 256

// NewID returns a new ID with the creation time of the newest input. The gap of a damaged block ends at that time.
func (g Group) NewID() ulid.ULID {
	return ulid.MustNew(slices.MaxFunc(g.IDs(), ulid.ULID.Compare).Time(), rand.Reader)
}

// IDs returns the IDs of the inputs.
func (g Group) IDs() (ids []ulid.ULID) {
	for _, in := range g {
		ids = append(ids, in.ULID)
	}
	return ids
}

// An Output describes the block to write.
type Output struct {
	Dir          string // new; its name starts with the block's ID
	IsPacked     bool
	SegmentBytes int64 // of a plain block
	// Proceed stops the writing if it returns an error.
	Proceed func() error
}

// Write writes the output and reads it back. It pauses to leave CPU time for writes. The caller removes the directory after
// an error.
func (g Group) Write(ctx context.Context, o Output) (promtsdb.BlockMeta, error) {
	return g.write(ctx, o, g.describe)
}

// Rewrite is like Write for one block, which keeps all its metadata.
func (in Input) Rewrite(ctx context.Context, o Output) (promtsdb.BlockMeta, error) {
	return Group{in}.write(ctx, o, func(written promtsdb.BlockMeta) promtsdb.BlockMeta { return blockdir.Inherit(written, in.BlockMeta) })
}

func (g Group) write(ctx context.Context, o Output, describe func(promtsdb.BlockMeta) promtsdb.BlockMeta) (promtsdb.BlockMeta, error) {
	var written blockdir.SeriesHash
	meta, err := blockdir.Write(o.Dir, blockdir.IDOf(o.Dir), func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriterOf(dir, o.IsPacked, o.SegmentBytes)
		if err != nil {
			return promtsdb.BlockMeta{}, err
		}
		defer w.Close()
		err = g.eachSeries(ctx, o.Proceed, func(ls labels.Labels, metas []chunks.Meta) error {
			written.Add(ls, metas)
			return w.Add(ls, metas)
		})
		if err != nil {
			return promtsdb.BlockMeta{}, err
		}
		meta, err := g.finish(ctx, w)
		return describe(meta), err
	})
	if err != nil {
		return meta, err
	}
	return meta, written.Verify(ctx, o.Dir, meta.ULID)
}

// eachSeries visits the series of all inputs in label order, each with its chunks in time order.
func (g Group) eachSeries(ctx context.Context, proceed func() error, visit func(labels.Labels, []chunks.Meta) error) error {
	var sets []storage.ChunkSeriesSet
	for _, in := range g {
		b, err := blockdir.Open(in.Dir)
		if err != nil {
			return err
		}
		defer b.Close()
		sets = append(sets, b.AllSeries(ctx))
	}
	var throttle pace.Throttle
	all := storage.NewMergeChunkSeriesSet(sets, 0, storage.NewConcatenatingChunkSeriesMerger())
	for n := 0; all.Next(); n++ {
		throttle.Wait()
		if n%seriesPerCheck == 0 {
			if err := cmp.Or(ctx.Err(), proceed()); err != nil {
				return err
			}
		}
		series := all.At()
		metas, err := storage.ExpandChunks(series.Iterator(nil))
		if err != nil {
			return err
		}
		slices.SortFunc(metas, func(a, b chunks.Meta) int { return cmp.Compare(a.MinTime, b.MinTime) })
		if err := visit(series.Labels(), metas); err != nil {
			return err
		}
	}
	return cmp.Or(all.Err(), ctx.Err())
}

// finish writes the index, and compares the output with the inputs' metadata.
func (g Group) finish(ctx context.Context, w *blockdir.Writer) (promtsdb.BlockMeta, error) {
	meta, err := w.Finish(ctx)
	if err != nil {
		return meta, err
	}
	var samples uint64
	for _, in := range g {
		samples += in.Stats.NumSamples
	}
	if meta.Stats.NumSamples < samples {
		return meta, fmt.Errorf("read %d samples, but the inputs list %d", meta.Stats.NumSamples, samples)
	}
	return meta, nil
}

// describe gives the output the times and the origin of the inputs.
func (g Group) describe(meta promtsdb.BlockMeta) promtsdb.BlockMeta {
	var inputs []promtsdb.BlockMeta
	for _, in := range g {
		inputs = append(inputs, in.BlockMeta)
	}
	meta.MinTime = min(meta.MinTime, g[0].MinTime)
	meta.MaxTime = max(meta.MaxTime, g[len(g)-1].MaxTime)
	blockdir.MarkOriginals(&meta, inputs...)
	if blockdir.Fetched.Is(g[0].BlockMeta) {
		blockdir.Fetched.Mark(&meta)
	}
	return meta
}
