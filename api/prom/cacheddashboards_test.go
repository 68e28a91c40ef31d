package prom

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// requireAllNotes requires the values and at least the notes of the uncached response. It returns the number of cached steps.
func (m *member) requireAllNotes(form string) int {
	t := m.cluster.t
	t.Helper()
	hits := testutil.ToFloat64(m.api.metrics.cacheHits)
	cached := ask(t, m.api.Tenant("a"), "query_range", form)
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api/v1/query_range?"+form, nil)
	r.Header.Set("Cache-Control", "no-store")
	uncached := record(t, m.api.Tenant("a"), r)
	require.Equal(t, http.StatusOK, uncached.code, uncached.Error)
	require.Equal(t, string(uncached.Data), string(cached.Data), form)
	require.Subset(t, append(cached.Warnings, cached.Infos...), append(uncached.Warnings, uncached.Infos...), form)
	return int(testutil.ToFloat64(m.api.metrics.cacheHits) - hits)
}

func TestAnOutlivedWarningDisplacesNoOther(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		b.writeCounter(key, 6*time.Hour, 350*time.Minute, 1, "__name__", "d_bucket", "le", "ended")
		for i := range maxAnnotations {
			b.writeCounter(key, 6*time.Hour, 0, 1, "__name__", "d_bucket", "le", fmt.Sprint("bad", i))
		}
		m, expr := b.members[0], "histogram_quantile(0.9, d_bucket)"
		ask(t, m.api.Tenant("a"), "query_range", graphOf(expr, 5*time.Minute, time.Hour))
		got := ask(t, m.api.Tenant("a"), "query_range", graphOf(expr, 5*time.Minute, 0))
		require.NotContains(t, strings.Join(got.Warnings, "\n"), "omitted", "the uncached response has all ten warnings")
	})
}

// The engine keeps one of the notes that differ only in their position.
func TestACachedNoteHasThePositionOfTheUncachedOne(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		b.writeCounter(key, 4*time.Hour, 3*time.Hour, 1, "__name__", "m", "job", "new")
		b.writeCounter(key, 6*time.Hour, 350*time.Minute, 1, "__name__", "m", "job", "old")
		for _, age := range []time.Duration{time.Hour, 0} {
			b.members[0].requireAllNotes(graphOf(`rate(m{job="new"}[20m]) or rate(m{job="old"}[20m])`, 5*time.Minute, age))
		}
	})
}

// The engine also evaluates a subquery at the times between the ranges of two steps.
func TestACachedGraphHasTheNotesOfASubqueryBetweenItsSteps(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		b.write(key, labels.FromStrings("__name__", "other"), sample{ms(0), 1})
		b.write(key, seriesM, sample{ms(5*time.Hour + 5*time.Minute), 1}, sample{ms(5*time.Hour - 10*time.Minute), 2})
		for _, age := range []time.Duration{5 * time.Hour, 0} {
			b.members[0].requireAllNotes(graphOf("max_over_time(rate(m[20m])[10m:5m])", 30*time.Minute, age))
		}
	})
}

func TestAGraphWithManyNotesIsCached(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		var terms []string
		for i := range maxAnnotations + 1 {
			b.writeCounter(key, 6*time.Hour, 0, 1, "__name__", fmt.Sprint("m", i))
			terms = append(terms, fmt.Sprintf("rate(m%d[20m])", i))
		}
		m := b.members[0]
		for range 4 {
			ask(t, m.api.Tenant("a"), "query_range", graphOf(strings.Join(terms, " + "), 5*time.Minute, time.Hour))
		}
		require.Positive(t, testutil.ToFloat64(m.api.metrics.cacheHits))
	})
}

// Each refresh moves the graph by two of its 61 steps.
func TestARefreshedRangeDisplacesNoOtherRange(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		b.writeCounter(b.AddTenant("a"), 16*time.Hour, 0, 1, "__name__", "m")
		m, earlier := b.members[0], graphOf("m", 5*time.Minute, 10*time.Hour)
		m.requireCachedSteps(0, earlier)
		one := m.api.results.Stats().Bytes
		for refresh := 16; refresh > 0; refresh-- {
			m.graph("a", graphOf("m", 5*time.Minute, time.Duration(refresh)*10*time.Minute))
		}
		t.Logf("two graphs use the memory of %d", m.api.results.Stats().Bytes/one)
		require.Zero(t, m.api.results.Stats().Evictions)
		m.requireCachedSteps(61, earlier)
	})
}

func TestDashboardGraphsAreCachedWithTheirNotes(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		for i, pod := range []string{"a", "b"} {
			from, to := time.Duration(14-8*i)*time.Hour, time.Duration(5-5*i)*time.Hour
			for _, name := range []string{"mysql_global_status_queries", "node_vmstat_pgfault", "cpu_seconds_total"} {
				b.writeCounter(key, from, to, float64(i+1), "__name__", name, "pod", pod)
			}
			for k, le := range []string{"0.1", "1", "+Inf"} {
				b.writeCounter(key, from, to, float64(k+1), "__name__", "d_bucket", "pod", pod, "le", le)
			}
		}
		for _, expr := range []string{
			"rate(mysql_global_status_queries[20m]) or irate(mysql_global_status_queries[20m])",
			"topk(5, increase(mysql_global_status_queries[1h]) > 0)",
			"sum(rate(node_vmstat_pgfault[20m])) / sum(rate(node_vmstat_pgfault[20m] offset 3h))",
			"sort_desc(sum by (pod) (rate(cpu_seconds_total[20m])))",
			"max_over_time(sort(rate(node_vmstat_pgfault[20m]))[1h:])",
			"histogram_quantile(0.99, sum by (le) (rate(d_bucket[20m])))",
			"histogram_quantile(0.99, sum by (pod) (rate(d_bucket[20m])))",
			"quantile_over_time(95, node_vmstat_pgfault[1h]) or vector(0)",
			"predict_linear(node_vmstat_pgfault[1h], 3600) - time()",
		} {
			for refresh := range 3 {
				for _, shift := range []time.Duration{0, 3 * time.Hour, 6 * time.Hour} {
					steps := b.members[0].requireAllNotes(graphOf(expr, 5*time.Minute, shift+time.Duration(3-refresh)*5*time.Minute))
					require.True(t, refresh == 0 || steps >= 59, "%s: %d cached steps", expr, steps)
				}
			}
		}
	})
}
