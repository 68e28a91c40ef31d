package tsdb

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/throttle"
)

// Estimates of the head's memory, in bytes.
const (
	bareSeriesBytes = 800
	labelBytes      = 30 // index entries of one label, apart from its text
	// bucketBytes covers a histogram bucket in the series' last value, its chunk and the chunk's appender.
	bucketBytes      = 32
	customBoundBytes = 16
	lateSampleBytes  = 40
	lateBucketBytes  = 8
)

// commitBuckets is the number of histogram buckets after which an append commits. The head counts buckets
// only then, and one request can have enough of them to fill the memory.
const commitBuckets = 1 << 16

var errThrottled = errors.New("the head may not grow")

// bytesOf estimates the memory of a series, without histogram buckets.
func bytesOf(ls labels.Labels) int64 {
	return bareSeriesBytes + labelBytes*int64(ls.Len()) + int64(ls.ByteSize())*9/8
}

// growth is the state with which an engine limits the growth of its head. The writing lock guards the
// fields that are not atomic.
type growth struct {
	limits *throttle.Tenant
	// exhausted is true once the current append has reached the limit, and refused once it has refused a sample.
	exhausted, refused  bool
	histograms, buckets int // numbers of uncommitted histograms and their buckets
	quota               Quota
	quotaKnown          bool        // whether the current append has loaded the quota
	readmitting         atomic.Bool // see engine.keepingPlaces
	// boundBytes is the memory for the custom bucket boundaries of the series that were created since the last compaction.
	boundBytes atomic.Int64

	lateBytes        atomic.Int64           // memory of the out-of-order head
	refusedHistogram atomic.Pointer[string] // metric of the largest histogram that an append has last refused
	refusedBuckets   int                    // buckets of that histogram, if the current append has refused it
}

func (g *growth) beginAppend() {
	g.exhausted, g.refused = false, false
	g.refusedBuckets = 0
	g.quotaKnown = false
}

// count records the buckets of an appended sample.
func (g *growth) count(buckets int) {
	if buckets > 0 {
		g.histograms++
		g.buckets += buckets
	}
}

// addBounds adds the first sample of a series to the estimate. The head counts only the buckets that are filled.
func (g *growth) addBounds(v sampleValue) {
	if v.h != nil {
		g.boundBytes.Add(customBoundBytes * int64(len(v.h.CustomValues)))
	} else if v.fh != nil {
		g.boundBytes.Add(customBoundBytes * int64(len(v.fh.CustomValues)))
	}
}

// addLate adds the out-of-order samples of a commit to the estimate.
func (g *growth) addLate(floats, histograms int64) {
	g.lateBytes.Add(lateSampleBytes * (floats + histograms))
	if histograms > 0 {
		g.lateBytes.Add(lateBucketBytes * int64(g.buckets) * histograms / max(int64(g.histograms), histograms))
	}
}

// refuse records that a sample is refused because the head may not grow.
func (g *growth) refuse(ls labels.Labels, v sampleValue) {
	g.refused = true
	if n := v.buckets(); n > g.refusedBuckets {
		g.refusedBuckets = n
		g.refusedHistogram.Store(new(shortName(ls.Get(model.MetricNameLabel))))
	}
}

// mayGrow reports whether the current append may create a series or store a histogram. Histograms of existing
// series count, because they may have more buckets than before.
func (e *engine) mayGrow() bool {
	g := &e.growth
	g.exhausted = g.exhausted || !g.limits.MayGrow(e.size().Bytes)
	return !g.exhausted
}

// checkGrowth returns an error unless the pass may create a series for a sample.
//
// A retry must succeed once its samples are stored, without using up the limit again for series that a compaction
// has removed. A sample that may be in a block therefore gets ErrOutOfBounds, which has it read back.
func (p *pass) checkGrowth(ls labels.Labels, t int64, v sampleValue) error {
	e := p.engine
	if e.growth.limits.IsConfined() {
		if from, ok := e.db.Head().AppendableMinValidTime(); ok && t < from {
			return storage.ErrOutOfBounds
		}
	}
	if e.mayGrow() {
		return nil
	}
	e.growth.refuse(ls, v)
	return errThrottled
}

func (e *engine) size() throttle.Size {
	histograms := bucketBytes*max(int64(e.db.Head().NumNativeHistogramBuckets()), 0) + e.growth.boundBytes.Load()
	return throttle.Size{
		Series:         e.counter.headSeries.Load(),
		Bytes:          e.counter.bytes.Load() + histograms,
		HistogramBytes: histograms,
		LateBytes:      e.growth.lateBytes.Load(),
	}
}

// governedHead implements throttle.Head for an engine that a tenant owns.
type governedHead struct{ e *engine }

func (h governedHead) Size() throttle.Size { return h.e.size() }

func (h governedHead) Compact(ctx context.Context) bool {
	t := h.e.owner.Load()
	return t.d.Relief().compact(ctx, t, 0, true)
}

func (h governedHead) Growth(ctx context.Context, cause throttle.Cause) (metric, label string) {
	if name := h.e.growth.refusedHistogram.Load(); name != nil && cause == throttle.Histograms {
		return *name, ""
	}
	h.e.owner.Load().ifOpen(func(e *engine) {
		series, err := e.newestSeries(ctx)
		if err != nil {
			e.cfg.Log.Warn("failed to list the newest series", "tenant", e.key.Tenant, "err", err)
		}
		metric, label = largestMetricAndLabel(series)
	})
	return shortName(metric), shortName(label)
}

// newestSeries returns the labels of the head's last few thousand series.
func (e *engine) newestSeries(ctx context.Context) (series []labels.Labels, err error) {
	const maxSeries, maxBytes = 4096, 1 << 20
	ix, err := e.db.Head().Index()
	if err != nil {
		return nil, err
	}
	defer ix.Close()
	name, value := index.AllPostingsKey()
	all, err := ix.Postings(ctx, name, value)
	if err != nil {
		return nil, err
	}
	refs, n := make([]storage.SeriesRef, maxSeries), 0
	for ; all.Next(); n++ {
		refs[n%maxSeries] = all.At()
	}
	var builder labels.ScratchBuilder
	var bytes uint64
	for k := n - 1; k >= max(n-maxSeries, 0) && bytes < maxBytes; k-- {
		if ix.Series(refs[k%maxSeries], &builder, nil) == nil { // the series may have been removed
			series = append(series, builder.Labels())
			bytes += builder.Labels().ByteSize()
		}
	}
	return series, all.Err()
}

// largestMetricAndLabel returns the metric whose series use the most memory, and the label whose distinct
// values do.
func largestMetricAndLabel(series []labels.Labels) (metric, label string) {
	metrics, names, seen := map[string]int64{}, map[string]int64{}, map[labels.Label]bool{}
	for _, ls := range series {
		metrics[ls.Get(model.MetricNameLabel)] += bytesOf(ls)
		ls.Range(func(l labels.Label) {
			if !seen[l] {
				seen[l] = true
				names[l.Name] += labelBytes + int64(len(l.Value))
			}
		})
	}
	return largestKey(metrics), largestKey(names)
}

func largestKey(sizes map[string]int64) (largest string) {
	var most int64
	for key, size := range sizes {
		if size > most || size == most && key < largest {
			largest, most = key, size
		}
	}
	return largest
}

// shortName returns a copy of a metric or label name that is small enough for a heartbeat.
func shortName(name string) string {
	const maxBytes = 200
	return strings.Clone(strings.ToValidUTF8(name[:min(len(name), maxBytes)], ""))
}
