package export

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// Release 0.9.0 stored such histograms. Prometheus' Equals says that they differ from themselves.
func TestARepeatKeepsAHistogramWithTheZeroThresholdNaN(t *testing.T) {
	for name, threshold := range map[string]float64{"ordinary": 0.001, "NaN": math.NaN()} {
		t.Run(name, func(t *testing.T) {
			b := newBackup(t)
			at, old := b.now-8*hour, tsdbutil.GenerateTestHistogram(2)
			old.ZeroThreshold = threshold
			b.add("h", apitest.Sample{T: at, H: tsdbutil.GenerateTestHistogram(1)})
			b.WriteBlock(apitest.Series{Labels: labels.FromStrings("__name__", "h"), Samples: []apitest.Sample{{T: at + 1, H: old}}})
			require.EqualValues(t, 2, b.export().Samples)

			b.Delete("__name__", "h", at, at) // the directory now has a sample that the tenant lacks
			b.add("other", apitest.Sample{T: at})
			require.EqualValues(t, 3, b.export().Samples)
		})
	}
}
