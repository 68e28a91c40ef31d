package tsdb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/census"
	"github.com/muster-metrics/muster/tsdb/packed"
)

// MetricSizes holds the sizes of a tenant's metrics in a time range.
type MetricSizes struct {
	Metrics []census.MetricSize
	// StartMs and EndMs bound the measured time. The end is exclusive.
	StartMs, EndMs int64
}

// WindowLength returns the time that a block from the head covers.
func (u Usage) WindowLength() time.Duration { return u.d.cfg.BlockDuration }

// MetricSizes measures the tenant's series in the given slots. It uses the newest window that has ended by now, in Unix
// milliseconds, and before the tenant's newest sample. If that window is empty, it uses the next.
func (u Usage) MetricSizes(ctx context.Context, key Key, slots *SlotSet, now int64, classOf func(labels.Labels) int) (MetricSizes, error) {
	t, err := u.d.find(key)
	if err != nil || slots == nil {
		return MetricSizes{}, nil //nolint:nilerr // the tenant has no samples here
	}
	newest, found := t.newestSample()
	if !found {
		return MetricSizes{}, nil
	}
	keyOf := newSeriesCounter(&u.d.cfg, key.Tenant).keyOf
	classify := func(ls labels.Labels) (int, bool) {
		if !slots.has(keyOf(ls.Hash())) {
			return 0, false
		}
		return classOf(ls), true
	}
	length := u.WindowLength().Milliseconds()
	end := min(now, newest+1) / length * length
	sizes, err := u.measureWindow(ctx, key, end-length, classify)
	if err == nil && len(sizes.Metrics) == 0 {
		sizes, err = u.measureWindow(ctx, key, end, classify)
	}
	if err != nil {
		return MetricSizes{}, fmt.Errorf("measure the metrics of %s: %w", key, err)
	}
	return sizes, nil
}

// measureWindow measures the window that begins at start. The result has a shorter time if the samples fill only a part.
func (u Usage) measureWindow(ctx context.Context, key Key, start int64, classify census.Classifier) (MetricSizes, error) {
	length := u.WindowLength().Milliseconds()
	out := MetricSizes{StartMs: start, EndMs: start + length}
	q, err := u.d.ChunkQuerier(key, out.StartMs, out.EndMs-1)
	if err != nil {
		return out, err
	}
	sizes, err := census.MeasureMetrics(ctx, q, storage.SelectHints{Start: out.StartMs, End: out.EndMs - 1, DisableTrimming: true}, classify)
	if out.Metrics = sizes.Metrics; len(out.Metrics) == 0 {
		return out, errors.Join(err, q.Close())
	}
	// The samples of a whole window leave at most one interval free at each end.
	var series, samples int64
	for _, m := range out.Metrics {
		series += m.Series
		samples += m.Samples
	}
	interval := (sizes.MaxTime - sizes.MinTime) * series / max(samples-series, 1)
	if samples > series && sizes.MaxTime-sizes.MinTime+2*interval < length {
		out.StartMs, out.EndMs = sizes.MinTime, sizes.MaxTime+interval
	}
	return out, errors.Join(err, q.Close())
}

// AddPackedBytes sets the PackedBytes of the metrics from their bytes per sample in a recent packed block.
func (u Usage) AddPackedBytes(ctx context.Context, key Key, metrics []census.MetricSize) error {
	t, err := u.d.find(key)
	if err != nil || len(metrics) == 0 {
		return nil //nolint:nilerr // the tenant has no samples here
	}
	perSample, err := packedBytesPerSample(ctx, t.dir)
	for tries := 1; errors.Is(err, fs.ErrNotExist) && tries < maxPackedTries; tries++ { // a merge has replaced the block
		perSample, err = packedBytesPerSample(ctx, t.dir)
	}
	if err != nil {
		return fmt.Errorf("measure a packed block of %s: %w", key, err)
	}
	for i, m := range metrics {
		metrics[i].PackedBytes = int64(math.Ceil(perSample[m.Name] * float64(m.Samples)))
	}
	return nil
}

const maxPackedTries = 5

// packedBytesPerSample measures a tenant's typical packed block. The result is empty if there is none.
func packedBytesPerSample(ctx context.Context, dir string) (map[string]float64, error) {
	blocks, _ := BlocksIn(dir) // a query reports an unreadable block
	chosen, found := typicalPacked(blocks)
	if !found {
		return map[string]float64{}, nil
	}
	block, err := packed.Open(chosen.Dir, chosen.BlockMeta, nil)
	if err != nil {
		return nil, err
	}
	defer block.Close() // it is only read
	return block.BytesPerSample(ctx)
}

// typicalPacked returns the packed block with the most samples among those that end within a day of the newest. The newest
// itself may have only late samples, or still wait for a merge, which shrinks it further.
func typicalPacked(blocks []blockdir.Block) (_ blockdir.Block, found bool) {
	blocks = slices.DeleteFunc(blocks, func(b blockdir.Block) bool {
		_, isPacked := blockdir.PackedSizes(b.BlockMeta)
		return !isPacked
	})
	if len(blocks) == 0 {
		return blockdir.Block{}, false
	}
	newest := slices.MaxFunc(blocks, func(a, b blockdir.Block) int { return cmp.Compare(a.MaxTime, b.MaxTime) })
	blocks = slices.DeleteFunc(blocks, func(b blockdir.Block) bool { return b.MaxTime < newest.MaxTime-(24*time.Hour).Milliseconds() })
	return slices.MaxFunc(blocks, func(a, b blockdir.Block) int { return cmp.Compare(a.Stats.NumSamples, b.Stats.NumSamples) }), true
}

// newestSample returns an upper bound for the tenant's timestamps, and whether it has any.
func (t *tenant) newestSample() (newest int64, found bool) {
	newest = math.MinInt64
	t.ifOpen(func(e *engine) { newest = e.db.Head().MaxTime() })
	if newest == math.MinInt64 {
		blocks, _ := BlocksIn(t.dir) // a query reports an unreadable block
		for _, b := range blocks {
			newest = max(newest, b.MaxTime-1)
		}
	}
	return newest, newest != math.MinInt64
}
