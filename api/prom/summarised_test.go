package prom

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
)

func cacheAllSummaries(c *Config) { c.Summaries = SummaryLimits{MinSegment: 15 * time.Minute} }

// summarised requires the response that the engine computes from the samples, as it does for the parameter stats. It
// also returns the number of cached segments.
func (m *member) summarised(h http.Handler, path, form string) (reply, int) {
	t := m.cluster.t
	t.Helper()
	hits := testutil.ToFloat64(m.api.metrics.cacheHits)
	got := ask(t, h, path, form)
	segments := int(testutil.ToFloat64(m.api.metrics.cacheHits) - hits)
	want := ask(t, h, path, form+"&stats=true")
	if data, _, found := strings.Cut(string(want.Data), `,"stats":`); found {
		want.Data = []byte(data + "}")
	}
	for _, notes := range [][]string{got.Warnings, got.Infos, want.Warnings, want.Infos} {
		slices.Sort(notes)
	}
	require.Equal(t, string(want.Data), string(got.Data), form)
	require.Equal(t, want, got, form)
	return got, segments
}

// requireSegments repeats an instant query of the tenant a, and requires these numbers of cached segments.
func (m *member) requireSegments(expr string, want ...int) {
	m.cluster.t.Helper()
	var counts []int
	for range want {
		got, segments := m.summarised(m.api.Tenant("a"), "query", instant(expr))
		require.True(m.cluster.t, got.complete, got.Error)
		counts = append(counts, segments)
	}
	require.Equal(m.cluster.t, want, counts, expr)
}

// segmentsOf10h is the number of segments of m[10h].
const segmentsOf10h = 39

// writeResetting writes a counter with resets over the last eleven hours.
func (b *testCluster) writeResetting(key tsdb.Key, ls labels.Labels, interval time.Duration) {
	var samples []sample
	for age := 11 * time.Hour; age >= 0; age -= interval {
		samples = append(samples, sample{ms(age), float64(len(samples) % 500 * 3)})
	}
	b.write(key, ls, samples...)
}

func newSummaryCluster(t *testing.T, change ...func(*Config)) (*testCluster, tsdb.Key) {
	b := newCachingCluster(t, 3, append([]func(*Config){cacheAllSummaries}, change...)...)
	key := b.AddTenant("a")
	b.writeResetting(key, seriesM, time.Minute)
	for _, m := range b.members {
		require.NoError(t, m.DB.Cut(t.Context(), key))
	}
	return b, key
}

func TestWhichQueriesUseSummaries(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newSummaryCluster(t)
		m := b.members[0]
		for _, function := range []string{"rate", "sum_over_time", "min_over_time", "avg_over_time"} {
			m.requireSegments(function+"(m[10h])", 0, 0, segmentsOf10h)
		}
		m.requireSegments("sum(increase((m[10h])))", segmentsOf10h)
		m.requireSegments(fmt.Sprintf("rate(m[10h] @ %d)", base.Unix()), segmentsOf10h)
		m.requireSegments("sum_over_time(m[10h]) / count_over_time(m[10h])", segmentsOf10h)
		m.requireSegments("max_over_time(m[10h] offset 30m)", segmentsOf10h-2, segmentsOf10h)
		for _, expr := range []string{"rate(m[119m])", "delta(m[10h])", "m[10h]", "rate(m[10h:1m])", "last_over_time(rate(m[10h])[1m:1m])"} {
			m.requireSegments(expr, 0, 0, 0)
		}

		hits := testutil.ToFloat64(m.api.metrics.cacheHits)
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api/v1/query?"+instant("rate(m[10h])"), nil)
		r.Header.Set("Cache-Control", "no-store")
		require.Equal(t, m.query("a", "rate(m[10h])"), record(t, m.api.Tenant("a"), r))
		require.Equal(t, hits+segmentsOf10h, testutil.ToFloat64(m.api.metrics.cacheHits))

		settings := state.DefaultSettings()
		settings.QueryCache = new(false)
		b.Apply(&clusterpb.PutSettings{Settings: settings})
		m.requireSegments("rate(m[10h])", 0, 0, 0)
		require.Zero(t, m.api.results.Stats().Bytes)
	})
}

func TestOnlySelectorsWithManySamplesPerSeriesAreCached(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		b.writeResetting(key, labels.FromStrings("__name__", "small"), 5*time.Second)
		for i := range 150 {
			b.writeResetting(key, labels.FromStrings("__name__", "sparse", "i", fmt.Sprint(i)), 2*time.Minute)
		}
		m := b.members[0]
		m.requireSegments("rate(small[10h]) or rate(sparse[10h])", 0, 0, 0)
		require.Zero(t, m.api.results.Stats().Bytes)

		b.writeResetting(key, seriesM, 800*time.Millisecond)
		for _, m := range b.members {
			require.NoError(t, m.DB.Cut(t.Context(), key))
		}
		m.requireSegments("rate(m[10h])", 0, 0, segmentsOf10h)
	})
}

func TestTheNewestStepsOfAGraphUseSummaries(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, key := newSummaryCluster(t)
		b.write(key, labels.FromStrings("__name__", "m", "new", "series"), sample{ms(8 * time.Minute), 1}, sample{ms(4 * time.Minute), 5})
		m := b.members[0]
		var steps int
		for _, age := range []time.Duration{18, 12, 6, 0} {
			_, steps = m.summarised(m.api.Tenant("a"), "query_range", graphOf("increase(m[10h])", 3*time.Minute, age*time.Minute))
		}
		require.Greater(t, steps, 59+segmentsOf10h-3)
	})
}

func TestSeriesWithoutAProvenResultGoToTheEngine(t *testing.T) {
	odd := labels.FromStrings("__name__", "m", "odd", "series")
	for name, c := range map[string]struct {
		function string
		sample   apitest.Sample
	}{
		"a histogram": {"rate", apitest.Sample{H: tsdbutil.GenerateTestHistogram(1)}},
		"a fraction":  {"avg_over_time", apitest.Sample{V: 0.1}},
		"an infinity": {"sum_over_time", apitest.Sample{V: math.Inf(1)}},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b, key := newSummaryCluster(t)
				b.write(key, odd, sample{ms(2 * time.Hour), 3})
				b.write(key, labels.FromStrings("__name__", "m", "z", "last"), sample{ms(2 * time.Hour), 3}, sample{ms(time.Hour), 4})
				m, expr := b.members[0], c.function+"(m[10h])"
				m.requireSegments(expr, 0, 0, segmentsOf10h)
				c.sample.T = ms(time.Hour)
				for _, m := range b.members {
					m.Write(key, apitest.Series{Labels: odd, Samples: []apitest.Sample{c.sample}})
				}
				m.requireSegments(expr, 0, 0, 0)
				require.Zero(t, m.api.results.Stats().Bytes)
				b.deleteSeries("odd", "series", 3*time.Hour, 0)
				m.requireSegments(expr, 0, 0, segmentsOf10h)
			})
		})
	}
}

func TestSummariesServeATokenForSeveralTenants(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, key := newSummaryCluster(t)
		b.writeResetting(b.AddTenant("b"), seriesM, 2*time.Minute)
		b.writeResetting(key, labels.FromStrings("__name__", "m", "a", "1"), 3*time.Minute)
		b.writeResetting(key, labels.FromStrings("__name__", "m", "tenant_id", "x"), 4*time.Minute)
		m := b.members[0]
		token := &clusterpb.TenantToken{Also: []*clusterpb.CoveredTenant{{Id: "b", Incarnation: b.State().Tenant("b").GetIncarnation()}}}
		h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			m.api.serve(w, r, scope{tenant: "a", grant: &tenancy.Grant{Owner: b.State().Tenant("a"), Token: token, Selected: []string{"a", "b"}}})
		})
		repeat := func(expr string) (segments int) {
			for range 3 {
				var got reply
				got, segments = m.summarised(h, "query", instant(expr))
				require.Contains(t, got.requireComplete(t), "tenant_id")
			}
			return segments
		}
		require.Equal(t, 2*segmentsOf10h, repeat("increase(m[10h])"))
		require.Equal(t, segmentsOf10h, repeat(`increase(m{tenant_id="b"}[10h])`))
		require.Positive(t, repeat(`increase(m{exported_tenant_id="x"}[10h])`))

		// The view merges this series with the one that has the tenant label.
		b.write(key, labels.FromStrings("__name__", "m", "exported_tenant_id", "x"), sample{ms(61 * time.Minute), 9000})
		repeat("increase(m[10h])")
	})
}

func TestARuleUsesSummariesUnlessItReadsUnwrittenResults(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newSummaryCluster(t)
		m := b.members[0]
		count := func(unwritten ruler.Unwritten) float64 {
			result, _, err := RuleReads{API: m.api}.Instant(t.Context(), "a", "count_over_time(m[10h])", base, unwritten)
			require.NoError(t, err)
			require.Len(t, result, 1)
			return result[0].F
		}
		for range 3 {
			require.Equal(t, 600.0, count(ruler.Unwritten{{promql.Sample{Metric: labels.FromStrings("__name__", "other"), T: ms(time.Second)}}}))
		}
		require.Equal(t, 601.0, count(ruler.Unwritten{{promql.Sample{Metric: seriesM, T: ms(time.Second)}}}))
		require.EqualValues(t, segmentsOf10h, testutil.ToFloat64(m.api.metrics.cacheHits))
	})
}

func TestCachedSummariesNeverProveCompleteness(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newSummaryCluster(t)
		b.Apply(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Durability: new(state.DurabilityWrite)}})
		m := b.members[0]
		m.requireSegments("rate(m[10h])", 0, 0, segmentsOf10h)
		lose := func(gap tsdb.Gap) reply {
			for _, other := range b.members {
				other.status = func(st tsdb.Status) tsdb.Status { return st.WithGapsOf(tsdb.Status{Gaps: []tsdb.Gap{gap}}) }
			}
			got, segments := m.summarised(m.api.Tenant("a"), "query", instant("rate(m[10h])"))
			require.Equal(t, segmentsOf10h, segments)
			return got
		}
		require.Len(t, lose(tsdb.Gap{Mint: ms(5 * time.Hour), Maxt: ms(299 * time.Minute), PowerCut: true}).Warnings, 1)
		lose(tsdb.Gap{Mint: ms(5 * time.Hour), Maxt: ms(299 * time.Minute)}).requireIncomplete(t)
	})
}

func TestSummariesAreNotCachedIfAMemberSentOnlyItsStamps(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, key := newSummaryCluster(t)
		b.members[1].write(key, seriesM, sample{ms(5*time.Hour + time.Second), 1})
		b.members[1].opening = func(tsdb.Key) error { return errors.New("broken") }
		b.members[0].requireSegments("count_over_time(m[10h])", 0, 0, 0)
		b.members[1].opening = nil
		b.members[0].requireSegments("count_over_time(m[10h])", 0, segmentsOf10h)
	})
}

func TestSummariesOfConflictingValuesAreNotCached(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, key := newSummaryCluster(t)
		for i, value := range []float64{9000, 2, 2} {
			b.members[i].write(key, seriesM, sample{ms(5*time.Hour + time.Second), value})
		}
		b.members[0].requireSegments("max_over_time(m[10h])", 0, 0, 0)
	})
}

func TestCachedSummariesFollowTheBucket(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		own := blockOf("a", ownCluster, seriesAt("job own", 30*oneDay, 15*oneDay-10*time.Minute, 5*oneDay))
		other := blockOf("a", "thanos", seriesAt("job other", 41*oneDay, 40*oneDay))
		k := newTestBucket(t).uploadFiles(own)
		now := base
		b := k.readers(3, k.Bucket, 1<<30, cacheAllSummaries, func(c *Config) { c.Now = func() time.Time { return now } })
		k.record(b.AddTenant("a"), own)
		const expr, all = "count_over_time(m[60d])", 89
		m := b.members[0]
		m.requireSegments(expr, 0, 0, all)
		now = now.Add(20 * time.Minute) // the second sample passes the retention
		m.requireSegments(expr, all-1, all)
		k.uploadFiles(other).list()
		m.requireSegments(expr, all-3, all)
		require.Contains(t, string(m.query("a", expr).Data), "other")
		k.mark(other)
		k.list()
		m.requireSegments(expr, all-3, all)
	})
}

func TestAWarningNamesTheMissingBlockOfTheLongestRange(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		k := newTestBucket(t)
		older := catalogue.Block{ID: ulid.ULID{1}, Tenant: "a", MinTime: ms(40 * oneDay), MaxTime: ms(39 * oneDay)}
		newer := catalogue.Block{ID: ulid.ULID{2}, Tenant: "a", MinTime: ms(20 * oneDay), MaxTime: ms(19 * oneDay)}
		header := k.inventory.Header
		header.Losses = map[string][]catalogue.Loss{"a": {{Block: older}, {Block: newer}}}
		require.NoError(t, k.Publish(t.Context(), catalogue.New(header, nil)))
		b := k.readers(3, k.Bucket, 1<<30, cacheAllSummaries)
		b.writeResetting(b.AddTenant("a"), labels.FromStrings("__name__", "m"), time.Minute)
		m := b.members[0]
		m.query("a", "count_over_time(m[60d])") // This selector now fetches stamps first, which changes the order of the reads.
		for _, expr := range []string{"count_over_time(m[60d]) or increase(m[30d])", "increase(m[30d]) or count_over_time(m[60d])"} {
			got, _ := m.summarised(m.api.Tenant("a"), "query", instant(expr))
			require.Contains(t, fmt.Sprint(got.Warnings), older.ID.String(), expr)
		}
	})
}

func TestAQueryWithoutMemoryForSummariesRunsWithoutThem(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3, cacheAllSummaries)
		key := b.AddTenant("a")
		for i := range 3000 {
			b.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), sample{ms(3 * time.Hour), 1}, sample{ms(time.Hour), 2})
		}
		m, form := b.members[0], instant("rate(m[10h])")
		peak := func(form string) int64 {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/?"+form, nil)
			out, _, err := m.api.run(t.Context(), scope{tenant: "a"}, endpoint{handler: (*API).instant}, r, nil)
			require.NoError(t, err)
			defer out.close()
			return out.account.Peak()
		}
		m.api.cfg.Memory = fixedMemory(1 << 30)
		plain, summarised := peak(form+"&stats=true"), peak(form)
		require.Greater(t, summarised, plain+512<<10)

		m.api.cfg.Memory = fixedMemory(4 * (plain + 256<<10))
		require.Less(t, peak(form), summarised)
		_, refused := m.api.cfg.Memory.Used()
		require.Zero(t, refused)
	})
}
