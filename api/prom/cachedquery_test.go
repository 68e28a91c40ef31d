package prom

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

func newCachingCluster(t *testing.T, nodes int, change ...func(*Config)) *testCluster {
	return newTestBucket(t).clusterWith(nodes, nil, change...)
}

// graphOf returns the form of a range query with 61 steps that ends at the given age.
func graphOf(expr string, step, age time.Duration) string {
	return fmt.Sprintf("query=%s&start=%d&end=%d&step=%f", url.QueryEscape(expr), ms(age+60*step)/1000, ms(age)/1000, step.Seconds())
}

// graph requires the same response with and without the cache. It also returns the number of cached steps.
func (m *member) graph(tenant, form string) (reply, int) {
	t := m.cluster.t
	t.Helper()
	hits := testutil.ToFloat64(m.api.metrics.cacheHits)
	cached := ask(t, m.api.Tenant(tenant), "query_range", form)
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api/v1/query_range?"+form, nil)
	r.Header.Set("Cache-Control", "private, No-Store")
	uncached := record(t, m.api.Tenant(tenant), r)
	for _, notes := range [][]string{cached.Warnings, cached.Infos, uncached.Warnings, uncached.Infos} {
		slices.Sort(notes) // the engine returns them in random order
	}
	require.Equal(t, string(uncached.Data), string(cached.Data), form)
	require.Equal(t, uncached, cached, form)
	return cached, int(testutil.ToFloat64(m.api.metrics.cacheHits) - hits)
}

func (m *member) requireCachedSteps(want int, form string) {
	m.cluster.t.Helper()
	got, steps := m.graph("a", form)
	got.requireComplete(m.cluster.t)
	require.Equal(m.cluster.t, want, steps, form)
}

var seriesM = labels.FromStrings("__name__", "m")

func TestCachedGraphsFollowRandomChanges(t *testing.T) {
	testkit.Long(t)
	for _, nodes := range []int{3, 5} {
		testkit.Bubble(t, func(t *testing.T) {
			b := newCachingCluster(t, nodes)
			key := b.AddTenant("a")
			rnd := rand.New(rand.NewPCG(uint64(nodes), 0))
			hits := 0
			for range 100 {
				changeRandomly(b, key, rnd)
				for _, expr := range []string{"m", "sum(count_over_time(m[25m]))", "m - m offset 3h", "m offset -20m", "max_over_time(count(m)[1h:7m])", "absent(m)", "h", "rate(m[1h])"} {
					_, steps := b.members[0].graph("a", graphOf(expr, 10*time.Minute, time.Duration(rnd.IntN(4))*10*time.Minute))
					hits += steps
				}
			}
			require.Greater(t, hits, 100*8*61/3)
		})
	}
}

func TestCachedSummariesFollowRandomChanges(t *testing.T) {
	testkit.Long(t)
	exprs := []string{
		"increase(m[10h])", "sum(rate(m[3h] offset 2h))", "sum_over_time(m[9h]) / count_over_time(m[9h])", "avg_over_time(m[4h])",
		"max_over_time(m[8h] offset -20m) - min_over_time(m[2h])", `count_over_time({i="1"}[6h])`, "rate(h[5h])",
	}
	for _, nodes := range []int{3, 5} {
		testkit.Bubble(t, func(t *testing.T) {
			b := newCachingCluster(t, nodes, cacheAllSummaries)
			key := b.AddTenant("a")
			rnd := rand.New(rand.NewPCG(uint64(nodes), 1))
			h := b.members[0].api.Tenant("a")
			hits := 0
			for range 200 {
				changeRandomly(b, key, rnd)
				at := ms(time.Duration(rnd.Int64N(int64(40*time.Minute)))) / 1000
				for _, expr := range exprs {
					_, segments := b.members[0].summarised(h, "query", instant(expr, "time", fmt.Sprint(at)))
					hits += segments
				}
				form := fmt.Sprintf("query=%s&start=%d&end=%d&step=420", url.QueryEscape(exprs[rnd.IntN(len(exprs))]), at-1500, at)
				b.members[0].summarised(h, "query_range", form)
			}
			require.Greater(t, hits, 200*(40+12+36+32+8)/3)
		})
	}
}

func changeRandomly(b *testCluster, key tsdb.Key, rnd *rand.Rand) {
	age := time.Duration(rnd.Int64N(int64(11 * time.Hour)))
	id := fmt.Sprint(rnd.IntN(4))
	floats := labels.FromStrings("__name__", "m", "i", id)
	switch rnd.IntN(14) {
	case 0:
		require.NoError(b.t, b.members[rnd.IntN(len(b.members))].DB.Cut(b.t.Context(), key))
	case 1:
		b.deleteSeries("i", id, age+time.Hour, age)
	case 2:
		b.members[1].broken = errors.New("broken")
	case 3, 4:
		b.members[1].broken = nil
	case 5, 6:
		b.replicas(key, floats)[rnd.IntN(3)].write(key, floats, sample{ms(age), 1})
	case 7, 8:
		ls := labels.FromStrings("__name__", "h", "i", id)
		for _, m := range b.replicas(key, ls) {
			m.Write(key, apitest.Series{Labels: ls, Samples: []apitest.Sample{{T: ms(age), H: tsdbutil.GenerateTestHistogram(int64(age / time.Hour))}}})
		}
	default:
		b.write(key, floats, sample{ms(age), rnd.Float64()})
	}
}

func TestWhichQueriesUseTheCache(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		b.write(b.AddTenant("a"), seriesM, sample{ms(time.Hour), 1})
		b.write(b.AddTenant("b"), seriesM, sample{ms(time.Hour), 2})
		m, form := b.members[0], graphOf("m", 3*time.Minute, 0)
		m.requireCachedSteps(0, form)
		_, steps := m.graph("b", form)
		require.Zero(t, steps)
		m.requireCachedSteps(0, form+"&lookback_delta=1h")
		m.requireCachedSteps(0, graphOf("m", 3*time.Minute, time.Second))
		m.requireCachedSteps(61, form)
		m.requireCachedSteps(58, graphOf("m", 3*time.Minute, -9*time.Minute))
		for range 2 {
			m.requireCachedSteps(0, graphOf("m", 2*time.Minute, 0))
			m.requireCachedSteps(0, graphOf("m @ end()", 3*time.Minute, 0))
		}
		settings := state.DefaultSettings()
		settings.QueryCache = new(false)
		b.Apply(&clusterpb.PutSettings{Settings: settings})
		m.requireCachedSteps(0, form)
		require.Zero(t, m.api.results.Stats().Bytes)
	})
}

func TestCompletenessIsNeverCached(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		b.write(b.AddTenant("a"), seriesM, sample{ms(time.Hour), 1})
		b.Apply(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Durability: new(state.DurabilityWrite)}})
		m, form := b.members[0], graphOf("m - m offset 10d", 3*time.Minute, 0)
		lose := func(gap tsdb.Gap) {
			for _, other := range b.members {
				other.status = func(st tsdb.Status) tsdb.Status { return st.WithGapsOf(tsdb.Status{Gaps: []tsdb.Gap{gap}}) }
			}
		}
		m.requireCachedSteps(0, form)
		lose(tsdb.Gap{Mint: ms(5 * oneDay), Maxt: ms(4 * oneDay)}) // between the selectors
		m.requireCachedSteps(61, form)

		lose(tsdb.Gap{Mint: ms(time.Hour), Maxt: ms(59 * time.Minute), PowerCut: true})
		got, steps := m.graph("a", form)
		require.Len(t, got.Warnings, 1)
		require.Equal(t, 61, steps)

		lose(tsdb.Gap{Mint: ms(time.Hour), Maxt: ms(59 * time.Minute)})
		got, _ = m.graph("a", form)
		got.requireIncomplete(t)
	})
}

func TestAResultIsNotCachedIfAMemberSentOnlyItsStamps(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		b.members[1].write(b.AddTenant("a"), seriesM, sample{ms(time.Hour), 1})
		b.members[1].opening = func(tsdb.Key) error { return errors.New("broken") }
		b.members[0].requireCachedSteps(0, graphOf("m", 3*time.Minute, 0))
		b.members[1].opening = nil
		b.members[0].requireCachedSteps(0, graphOf("m", 3*time.Minute, 0))
	})
}

func TestConflictingValuesAreNotCached(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		b.write(key, seriesM, sample{ms(0), 1})
		for i, value := range []float64{9, 2, 2, 2} {
			b.members[min(i, 2)].write(key, seriesM, sample{ms(time.Hour), value})
			_, steps := b.members[0].graph("a", graphOf("m", 3*time.Minute, 0))
			require.Zero(t, steps)
		}
	})
}

func TestCachedGraphsFollowTheBucket(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		own := blockOf("a", ownCluster, seriesAt("job own", 30*oneDay, 15*oneDay-10*time.Minute, 5*oneDay))
		other := blockOf("a", "thanos", seriesAt("job other", 41*oneDay, 40*oneDay))
		k := newTestBucket(t).uploadFiles(own)
		now := base
		b := k.readers(3, k.Bucket, 1<<30, func(c *Config) { c.Now = func() time.Time { return now } })
		k.record(b.AddTenant("a"), own)
		m, form := b.members[0], graphOf("count_over_time(m[1d])", oneDay, 0)
		m.requireCachedSteps(0, form)
		m.requireCachedSteps(61, form)
		now = now.Add(20 * time.Minute) // the second sample passes the retention
		m.requireCachedSteps(59, form)
		k.uploadFiles(other).list()
		m.requireCachedSteps(59, form)
		k.list()
		m.requireCachedSteps(61, form)
		k.mark(other)
		k.list()
		got, _ := m.graph("a", form)
		require.NotContains(t, string(got.Data), "other")
	})
}
