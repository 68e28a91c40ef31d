package otlp

import (
	"math"

	"github.com/prometheus/prometheus/model/histogram"
)

// defaultZeroThreshold is the threshold that stored series have if their sender sets none. It must not fall, because
// PromQL takes a smaller threshold for a counter reset.
const defaultZeroThreshold = 1e-128

// fillZeroThreshold gives the default to a histogram without a positive and finite threshold.
func fillZeroThreshold(h *histogram.Histogram) {
	if isSet := h.ZeroThreshold > 0 && !math.IsInf(h.ZeroThreshold, 1); !isSet {
		h.ZeroThreshold = defaultZeroThreshold
	}
}
