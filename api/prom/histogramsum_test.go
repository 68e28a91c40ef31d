package prom

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestASumOfHistogramsHasEveryStepAcrossARestart(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		for i := range int64(20) {
			for name, n := range map[string]int64{"a": i + 1, "b": i%10 + 1} {
				b.writeHistogram(key, name, time.Duration(19-i)*30*time.Second, &histogram.Histogram{
					Count: uint64(3 * n), Sum: float64(n), PositiveSpans: []histogram.Span{{Length: 2}}, PositiveBuckets: []int64{n, n},
				})
			}
		}
		form := instant("histogram_count(a + b)", "start", fmt.Sprint(base.Unix()-330), "end", fmt.Sprint(base.Unix()-240), "step", "30")
		got := ask(t, b.members[0].api.Tenant("a"), "query_range", form).requireComplete(t)
		require.Contains(t, got, fmt.Sprintf(`[[%d,"54"],[%d,"60"],[%d,"36"],[%d,"42"]]`, base.Unix()-330, base.Unix()-300, base.Unix()-270, base.Unix()-240))
	})
}
