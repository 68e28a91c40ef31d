package tsdb

import (
	"math"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// sampleValue is the value of a sample: an integer histogram, a float histogram, or a float if
// neither histogram is set.
type sampleValue struct {
	v  float64
	h  *histogram.Histogram
	fh *histogram.FloatHistogram
}

// histogramBits is the placeholder bit pattern for any histogram value. A float may have the same
// bits, so two samples with this pattern are not necessarily equal.
const histogramBits = 0x7ff8_6869_7374_6f67

// bits returns the bit pattern of a float value, or histogramBits for a histogram. Equal results
// other than histogramBits mean equal floats.
func (a sampleValue) bits() uint64 {
	if a.h != nil || a.fh != nil {
		return histogramBits
	}
	return math.Float64bits(a.v)
}

// buckets returns the number of a histogram's buckets, or 0 for a float.
func (a sampleValue) buckets() int {
	switch {
	case a.h != nil:
		return len(a.h.PositiveBuckets) + len(a.h.NegativeBuckets)
	case a.fh != nil:
		return len(a.fh.PositiveBuckets) + len(a.fh.NegativeBuckets)
	default:
		return 0
	}
}

func (a sampleValue) stale() bool {
	switch {
	case a.h != nil:
		return value.IsStaleNaN(a.h.Sum)
	case a.fh != nil:
		return value.IsStaleNaN(a.fh.Sum)
	default:
		return value.IsStaleNaN(a.v)
	}
}

// zeroThreshold returns the field of a histogram, or nil for a float.
func (a sampleValue) zeroThreshold() *float64 {
	switch {
	case a.h != nil:
		return &a.h.ZeroThreshold
	case a.fh != nil:
		return &a.fh.ZeroThreshold
	default:
		return nil
	}
}

// same reports whether two sample values are equivalent. It allows for the changes that
// the TSDB makes: a stale marker takes the type of the preceding sample, and a histogram gains
// empty buckets to match the other histograms in its chunk.
func (a sampleValue) same(b sampleValue) bool {
	switch {
	case a.stale() || b.stale():
		return a.stale() && b.stale()
	case a.h != nil && b.h != nil:
		return a.h.Equals(b.h) || a.h.Copy().Compact(0).Equals(b.h.Copy().Compact(0))
	case a.fh != nil && b.fh != nil:
		return a.fh.Equals(b.fh) || a.fh.Copy().Compact(0).Equals(b.fh.Copy().Compact(0))
	case a.h != nil || a.fh != nil || b.h != nil || b.fh != nil:
		return false
	default:
		return math.Float64bits(a.v) == math.Float64bits(b.v)
	}
}

// valueAt returns the value of the iterator's current sample, which has the given type.
func valueAt(it chunkenc.Iterator, kind chunkenc.ValueType) sampleValue {
	var a sampleValue
	switch kind {
	case chunkenc.ValHistogram:
		_, a.h = it.AtHistogram(nil)
	case chunkenc.ValFloatHistogram:
		_, a.fh = it.AtFloatHistogram(nil)
	default:
		_, a.v = it.At()
	}
	return a
}
