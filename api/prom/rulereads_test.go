package prom

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promvalue "github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

func newRuleReads(t *testing.T, change ...func(*Config)) (*testCluster, RuleReads) {
	b := newTestCluster(t, 3, 3, change...)
	load(b, b.AddTenant("a"))
	return b, RuleReads{API: b.members[0].api}
}

// requireRuleValue requires a result with one sample, and returns its warning.
func requireRuleValue(t *testing.T, r RuleReads, query string, want float64) string {
	t.Helper()
	result, warning, err := r.Instant(t.Context(), "a", query, base, nil)
	require.NoError(t, err)
	require.Len(t, result, 1)
	require.Equal(t, want, result[0].F)
	require.Equal(t, ms(0), result[0].T)
	return warning
}

// requireRuleFailure requires an error after which the ruler does not retry.
func requireRuleFailure(t *testing.T, r RuleReads, query string) {
	t.Helper()
	_, _, err := r.Instant(t.Context(), "a", query, base, nil)
	require.Error(t, err)
	require.NotErrorIs(t, err, ruler.ErrUnavailable)
}

// firstStored returns the first value of each series of a metric.
func firstStored(t *testing.T, r RuleReads, name string) (values []float64) {
	t.Helper()
	require.NoError(t, r.Select(t.Context(), "a", 0, ms(0), func(s storage.Series) error {
		it := s.Iterator(nil)
		it.Next()
		_, v := it.At()
		values = append(values, v)
		return it.Err()
	}, labels.MustNewMatcher(labels.MatchEqual, "__name__", name)))
	return values
}

func TestRuleReadsNeedNoReadPoint(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, r := newRuleReads(t, func(c *Config) {
			c.ReadPoint = func(context.Context) (uint64, error) { return 0, errors.New("no leader") }
		})
		require.Empty(t, requireRuleValue(t, r, "count(m)", 40))
		requireRuleValue(t, r, "1+1", 2)
		for _, query := range []string{"m[1m]", `"text"`, "m +", "m + on () m"} {
			requireRuleFailure(t, r, query)
		}
		b.write(b.AddTenant("a"), labels.FromStrings("__name__", "ended"), sample{ms(0), math.Float64frombits(promvalue.StaleNaN)})
		require.True(t, promvalue.IsStaleNaN(firstStored(t, r, "ended")[0]))
	})
}

func TestRuleReadsWithoutAQuorumAreNeverEmpty(t *testing.T) {
	for name, stop := range map[string]func(*member){"stopped": (*member).Stop, "frozen": (*member).Hang} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b, r := newRuleReads(t)
				stop(b.members[1])
				requireRuleValue(t, r, "absent(nothing)", 1)
				require.NoError(t, r.CheckRecent(t.Context(), "a", base))
				stop(b.members[2])
				short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond) // ends before the members' timeout
				defer cancel()
				_, _, err := r.Instant(short, "a", "m", base, nil)
				require.ErrorIs(t, err, ruler.ErrUnavailable)
				for _, query := range []string{"m", "nothing", "absent(nothing)"} {
					_, _, err := r.Instant(t.Context(), "a", query, base, nil)
					require.ErrorIs(t, err, ruler.ErrUnavailable, query)
				}
				require.ErrorIs(t, r.CheckRecent(t.Context(), "a", base), ruler.ErrUnavailable)
			})
		})
	}
}

func TestRuleReadsAskAbsentMembersOnlyIfNeeded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, r := newRuleReads(t, func(c *Config) { c.Awaited = slowAfter(t, "n3", 0) })
		for _, m := range b.members[1:] {
			m.write(b.AddTenant("a"), labels.FromStrings("__name__", "remote"), sample{ms(0), 7})
		}
		b.members[2].hook = func() { t.Error("the absent member was asked") }
		require.Empty(t, requireRuleValue(t, r, "remote", 7))
		b.members[2].hook = nil
		b.members[1].Stop()
		require.Empty(t, requireRuleValue(t, r, "remote", 7))
		require.Equal(t, []float64{7}, firstStored(t, r, "remote"))
		b.members[2].Stop()
		_, _, err := r.Instant(t.Context(), "a", "remote", base, nil)
		require.ErrorIs(t, err, ruler.ErrUnavailable)
	})
}

func TestRuleReadsDoNotRetryLostSamples(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, r := newRuleReads(t)
		for _, m := range b.members {
			m.lostPower(2*time.Minute, time.Minute)
		}
		require.Contains(t, requireRuleValue(t, r, "count(m)", 40), "no node has them")
		for _, m := range b.members {
			m.status = nil
			m.lacks(tsdb.Gap{Mint: ms(30 * time.Minute), Maxt: ms(20 * time.Minute)})
		}
		requireRuleFailure(t, r, "rate(m[1h])")
		b.members[0].query("a", "rate(m[1h])").requireIncomplete(t)
		_, _, err := r.Instant(t.Context(), "a", "m", base.Add(3*time.Hour), nil)
		require.NoError(t, err, "the loss cannot affect this time")
		require.Len(t, firstStored(t, r, "m"), 40)
	})
}

func TestRuleReadsDoNotRetryABucketOutage(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g := apitest.NewGateway(t)
		b := gatewayCluster(t, 3, g)
		b.ApplyAt(ms(2*oneDay), &clusterpb.PutTenant{Id: "a"})
		b.write(b.AddTenant("a"), labels.FromStrings("__name__", "m"), sample{ms(time.Minute), 1})
		g.Stop()
		b.bucket.Now = func() time.Time { return base.Add(time.Hour) }
		r := RuleReads{API: b.members[0].api}
		requireRuleFailure(t, r, countAll)
		requireRuleValue(t, r, "m", 1)
		require.Len(t, firstStored(t, r, "m"), 1)
	})
}

func TestRuleReadsAreRetriedIfDashboardsFillTheMemoryQueue(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const large = "max_over_time(vector(1)[200s:1ms])"
		r := RuleReads{API: newWideCluster(t, 1).members[0].api}
		memory := r.API.cfg.Memory
		requireRuleValue(t, r, large, 1)
		occupy(t, memory, "a")
		for range budget.MaxWaiting {
			dashboard := memory.OpenQuery("a")
			require.ErrorIs(t, dashboard.Charge(memory.MaxPerRead()/2), budget.ErrBusy)
			go memory.Wait(t.Context(), dashboard)
		}
		synctest.Wait()
		_, _, err := r.Instant(t.Context(), "a", large, base, nil)
		require.ErrorIs(t, err, budget.ErrGateFull)
		require.ErrorIs(t, err, ruler.ErrUnavailable)
	})
}

func TestRulesReadUnwrittenResults(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		_, r := newRuleReads(t)
		stored, _, err := r.Instant(t.Context(), "a", "m", base, nil)
		require.NoError(t, err)
		at := base.Add(time.Millisecond)
		unwritten := ruler.Unwritten{{
			{Metric: stored[7].Metric, T: at.UnixMilli(), F: -1},
			{Metric: labels.FromStrings("__name__", "m", "a", "new"), T: at.UnixMilli(), F: -2},
		}}
		for query, want := range map[string]float64{"count(m)": 41, "sum(m < 0)": -3} {
			result, _, err := r.Instant(t.Context(), "a", query, at, unwritten)
			require.NoError(t, err)
			require.Equal(t, want, result[0].F, query)
		}
	})
}
