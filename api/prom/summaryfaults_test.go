package prom

import (
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// The engine does not treat the parameter of an aggregation as step invariant. It calls the range function at every
// step, with the window of the first step.
func TestAFixedWindowInTheParameterOfAnAggregationHasAValueAtEveryStep(t *testing.T) {
	for _, format := range []string{"topk(scalar(count_over_time(m[10h] @ %d)), m)", "quantile(scalar(rate(m[10h] @ %d)), m)"} {
		t.Run(format[:strings.Index(format, "(")], func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b, _ := newSummaryCluster(t)
				m := b.members[0]
				got, _ := m.summarised(m.api.Tenant("a"), "query_range", graphOf(fmt.Sprintf(format, base.Unix()), time.Minute, 0))
				got.requireComplete(t)
			})
		})
	}
}

func TestTheLongRangesOfAQueryAreReadConcurrently(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newSummaryCluster(t)
		for _, slow := range b.members[1:] {
			slow.serve(read.NewReader(slow.ID, slow.see, slowToOpen{slow, 3 * time.Second}, nil))
		}
		var terms []string
		for hours := 2; hours <= 7; hours++ {
			terms = append(terms, fmt.Sprintf("rate(m[%dh])", hours))
		}
		m, expr := b.members[0], strings.Join(terms, " + ")
		m.query("a", expr, "timeout", "10s", "stats", "true").requireComplete(t)
		for range 3 { // the later queries also fetch stamps
			m.query("a", expr, "timeout", "10s").requireComplete(t)
		}
	})
}

// newSparseCluster returns a cluster with series of m whose summaries need more memory than their samples.
func newSparseCluster(t *testing.T) *testCluster {
	b := newCachingCluster(t, 3)
	key := b.AddTenant("a")
	var samples []sample
	for age := 11 * time.Hour; age >= 0; age -= 15 * time.Minute {
		samples = append(samples, sample{ms(age), float64(len(samples))})
	}
	for i := range 1000 {
		b.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), samples...)
	}
	return b
}

// leaveNoMemoryForSummaries sets a limit within which a query fits only without summaries.
func (m *member) leaveNoMemoryForSummaries(h handler, form string) {
	t := m.cluster.t
	t.Helper()
	peak := func(form string) int64 {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/?"+form, nil)
		out, _, err := m.api.run(t.Context(), scope{tenant: "a"}, endpoint{handler: h}, r, nil)
		require.NoError(t, err)
		defer out.close()
		return out.account.Peak()
	}
	m.api.cfg.Memory = fixedMemory(1 << 30)
	plain, summarised := peak(form+"&stats=true"), peak(form)
	require.Greater(t, summarised, plain+512<<10)
	m.api.cfg.Memory = fixedMemory(4 * (plain + 384<<10))
}

func TestARuleWithoutMemoryForSummariesStillReadsUnwrittenResults(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		m := newSparseCluster(t).members[0]
		const expr = "sum(count_over_time(m[10h])) / sum(recorded)"
		m.leaveNoMemoryForSummaries((*API).instant, instant(expr))
		unwritten := ruler.Unwritten{{promql.Sample{Metric: labels.FromStrings("__name__", "recorded"), T: ms(0), F: 1000}}}
		for _, function := range []string{"present_over_time", "count_over_time"} { // only the second uses summaries
			result, _, err := RuleReads{API: m.api}.Instant(t.Context(), "a", strings.Replace(expr, "count_over_time", function, 1), base, unwritten)
			require.NoError(t, err, function)
			require.Len(t, result, 1)
		}
	})
}

func TestAGraphWithoutMemoryForSummariesKeepsItsCachedSteps(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const step = 3 * time.Minute
		m := newSparseCluster(t).members[0]
		twoSteps := fmt.Sprintf("query=%s&start=%d&end=%d&step=180", url.QueryEscape("sum(rate(m[10h]))"), ms(step)/1000, base.Unix())
		m.leaveNoMemoryForSummaries((*API).rangeQuery, twoSteps)
		for _, expr := range []string{"sum(delta(m[10h]))", "sum(rate(m[10h]))"} { // only the second uses summaries
			m.requireCachedSteps(0, graphOf(expr, step, 2*step))
			m.requireCachedSteps(59, graphOf(expr, step, 0))
		}
	})
}

// The view sorts a tenant's series again if one of them has the tenant label, even if that series has no value.
func TestCachedSummariesKeepTheOrderOfSeriesForSeveralTenants(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3, cacheAllSummaries)
		key := b.AddTenant("a")
		b.AddTenant("b")
		b.writeResetting(key, seriesM, time.Minute)
		b.writeResetting(key, labels.FromStrings("__name__", "m", "a", "1"), time.Minute)
		b.write(key, labels.FromStrings("__name__", "m", "tenant_id", "x"), sample{ms(5 * time.Hour), math.Float64frombits(value.StaleNaN)})
		m := b.members[0]
		token := &clusterpb.TenantToken{Also: []*clusterpb.CoveredTenant{{Id: "b", Incarnation: b.State().Tenant("b").GetIncarnation()}}}
		h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			m.api.serve(w, r, scope{tenant: "a", grant: &tenancy.Grant{Owner: b.State().Tenant("a"), Token: token, Selected: []string{"a", "b"}}})
		})
		for range 3 {
			m.summarised(h, "query", instant("increase(m[10h])"))
		}
	})
}

func TestARepeatedQueryWithoutMemoryForSummariesReadsItsSamplesOnce(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newSparseCluster(t)
		m := b.members[0]
		m.leaveNoMemoryForSummaries((*API).instant, instant("rate(m[10h])"))
		var selects atomic.Int64
		b.members[1].opening = func(tsdb.Key) error {
			selects.Add(1)
			return nil
		}
		for range 4 {
			selects.Store(0)
			m.query("a", "rate(m[10h])").requireComplete(t)
		}
		require.EqualValues(t, 1, selects.Load())
	})
}

func TestAQueryDoesNotWaitForMemoryThatOnlyItsSummariesNeed(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		m := newSparseCluster(t).members[0]
		m.leaveNoMemoryForSummaries((*API).instant, instant("rate(m[10h])"))
		free := m.api.cfg.Memory.MaxPerRead()
		m.api.cfg.Memory = fixedMemory(64 << 20)
		own := m.api.cfg.Memory.OpenQuery("a")
		require.NoError(t, own.Charge(free))
		for i := range 8 { // other tenants' queries take all remaining memory
			other := m.api.cfg.Memory.OpenQuery(fmt.Sprint("other", i))
			defer other.Close()
			for other.Charge(4<<10) == nil {
			}
		}
		own.Close()
		m.query("a", "rate(m[10h])", "timeout", "10s", "stats", "true").requireComplete(t)
		m.query("a", "rate(m[10h])", "timeout", "10s").requireComplete(t)
	})
}
