package otlp

import (
	"math"

	"github.com/prometheus/prometheus/model/histogram"
	"go.opentelemetry.io/collector/pdata/pmetric"
)

// zeroThresholds carries the zero thresholds of a request's exponential histograms past the converter of Prometheus
// v0.316.0, which ignores them. The converter appends one native histogram per data point, in the request's order.
type zeroThresholds struct {
	set                map[int]float64 // by the histogram's index; most senders set none
	recorded, restored int
}

// record adds data points that will be converted. Without a positive and finite threshold, the converter's stays.
func (z *zeroThresholds) record(points pmetric.ExponentialHistogramDataPointSlice) {
	for _, p := range points.All() {
		if threshold := p.ZeroThreshold(); threshold > 0 && !math.IsInf(threshold, 1) {
			if z.set == nil {
				z.set = map[int]float64{}
			}
			z.set[z.recorded] = threshold
		}
		z.recorded++
	}
}

// restore sets the threshold of the converter's next histogram.
func (z *zeroThresholds) restore(h *histogram.Histogram) {
	if threshold, ok := z.set[z.restored]; ok {
		h.ZeroThreshold = threshold
	}
	z.restored++
}
