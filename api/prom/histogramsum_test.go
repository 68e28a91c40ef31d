package prom

import (
	"fmt"
	"math"
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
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

// Release 0.9.0 stored such histograms, and Prometheus before v0.317.1 never finished adding them.
func TestArithmeticOnAStoredNaNZeroThresholdFails(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3, foldOnMembers, cacheAllSummaries)
		key, first := b.AddTenant("a"), b.members[0]
		for _, name := range []string{"x", "y"} {
			s := apitest.Series{Labels: labels.FromStrings("__name__", "h", "i", name)}
			for i := range int64(4) {
				h := tsdbutil.GenerateTestHistogram(i)
				h.ZeroThreshold = math.NaN()
				s.Samples = append(s.Samples, apitest.Sample{T: ms(time.Duration(4-i) * time.Minute), H: h})
			}
			for _, m := range b.members {
				m.WriteBlock(key, s)
			}
		}
		for _, expr := range []string{"sum(h)", "avg(h)", "h - h", "rate(h[5m])", "sum(irate(h[5m]))", "sum_over_time(h[10h])"} {
			graph, _ := first.graph("a", graphOf(expr, time.Minute, 0))
			for _, got := range []reply{first.query("a", expr), graph} {
				require.Equal(t, http.StatusUnprocessableEntity, got.code, expr)
				require.Contains(t, got.Error, "zero threshold must not be NaN", expr)
			}
			requireRuleFailure(t, RuleReads{API: first.api}, expr)
		}
		requireValue(t, first, "a", "sum(count_over_time(h[10h]))", 8)
	})
}
