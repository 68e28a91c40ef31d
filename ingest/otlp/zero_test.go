package otlp

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric"
)

func TestTheZeroThresholdIsKept(t *testing.T) {
	const usual = 1e-128
	md, ms := scopeOf("service.name", "shop")
	exponentialOf(ms, "unset", 3)
	exponentialOf(ms, "refused", -20).SetZeroThreshold(0.75)
	exponentialOf(ms, "half", 0).SetZeroThreshold(0.5)
	classic(ms, "latency", 3)
	exponentialOf(ms, "invalid", 0).SetCount(1) // fewer than its buckets hold
	exponentialOf(ms, "negative", 0).SetZeroThreshold(-1)
	exponentialOf(ms, "nan", 0).SetZeroThreshold(math.NaN())
	exponentialOf(ms, "infinite", 0).SetZeroThreshold(math.Inf(1))
	stale := exponentialOf(ms, "stale", 0)
	stale.SetFlags(pmetric.DefaultDataPointFlags.WithNoRecordedValue(true))
	other := md.ResourceMetrics().AppendEmpty().ScopeMetrics().AppendEmpty().Metrics()
	exponentialOf(other, "fine", 20).SetZeroThreshold(0.001)
	want := map[string]float64{
		"unset_seconds": usual, "half_seconds": 0.5, "negative_seconds": usual, "nan_seconds": usual,
		"infinite_seconds": usual, "fine_seconds": 0.001,
	}
	for _, isJSON := range []bool{false, true} {
		l, err := lay(t, encoded(t, md, isJSON), isJSON, testLimits)
		require.NoError(t, err)
		got := map[string]float64{}
		readAll(t, l.batch, reading{
			float: func(labels.Labels, int64, float64) {},
			native: func(ls labels.Labels, _ int64, h *histogram.Histogram, _ *histogram.FloatHistogram) {
				got[ls.Get("__name__")] = h.ZeroThreshold
			},
			exemplar: func(_, _ labels.Labels, _ int64, _ float64) {},
		})
		delete(got, "stale_seconds")
		require.Equal(t, want, got)
	}
}
