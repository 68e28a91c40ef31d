package federate

import (
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"
)

func TestTheCountOfCustomBucketsIsAtLeastTheirSum(t *testing.T) {
	for _, c := range []struct {
		bounds      []float64
		count, want float64
	}{
		{[]float64{1, 2, 5}, 0.6, 0.6000000000000001},
		{[]float64{1, 2}, 0.6, 0.6000000000000001}, // the last bucket is +Inf
		{[]float64{1, 2, 5}, 0.7, 0.7},             // observations of NaN are in no bucket
	} {
		h := metricOf(promql.Sample{H: &histogram.FloatHistogram{
			Schema: histogram.CustomBucketsSchema, Count: c.count, CustomValues: c.bounds,
			PositiveSpans: []histogram.Span{{Length: 3}}, PositiveBuckets: []float64{0.1, 0.2, 0.3},
		}}).GetHistogram()
		require.Equal(t, []float64{c.want}, []float64{h.GetSampleCountFloat()})
		require.Len(t, h.GetBucket(), len(c.bounds))
		require.InDelta(t, 0.3, h.GetBucket()[1].GetCumulativeCountFloat(), 1e-9)
	}
}
