package dedup

import (
	"math"

	"github.com/prometheus/prometheus/model/histogram"
)

// EqualHistograms is like FloatHistogram.Equals, but a stored histogram with the zero threshold NaN equals itself.
func EqualHistograms(a, b *histogram.FloatHistogram) bool {
	if !math.IsNaN(a.ZeroThreshold) || !math.IsNaN(b.ZeroThreshold) {
		return a.Equals(b)
	}
	x, y := *a, *b
	x.ZeroThreshold, y.ZeroThreshold = 0, 0
	return x.Equals(&y)
}
