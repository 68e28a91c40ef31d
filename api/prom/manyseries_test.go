package prom

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/pace"
)

const (
	crowdSeries = 4000
	// crowdBudget has the proportion of make robust ONLY=large: 3.2 GB for a million series.
	crowdBudget = 3200 * crowdSeries
)

// newCrowdedCluster returns three nodes without a memory limit, whose tenant "a" has crowdSeries series
// with about 240 bytes of labels. Some replicas lack samples, and some series have ended or have
// histograms or the tenant label.
func newCrowdedCluster(t *testing.T) (*testCluster, tsdb.Key) {
	b := newTestCluster(t, 3, 3)
	key := b.AddTenant("a")
	for i := range crowdSeries {
		ls := labels.FromStrings("__name__", fmt.Sprint("m", i%7%4), "job", fmt.Sprint(i%5), "pod", fmt.Sprint(i), "rest", strings.Repeat("x", 205))
		samples := []sample{{ms(3 * time.Minute), 1}, {ms(2 * time.Minute), float64(i)}, {ms(time.Minute), float64(2 * i)}}
		switch i % 100 {
		case 0:
			samples[2].v = math.Float64frombits(value.StaleNaN)
		case 1:
			ls = labels.NewBuilder(ls).Set("tenant_id", "own").Labels()
		case 2:
			for _, m := range b.members {
				m.writeAny(key, ls, anySample{sample: samples[2], h: histogramOf([]int64{1, int64(i)})})
			}
			continue
		}
		b.members[i%3].write(key, ls, samples[:2]...)
		b.members[(i+1)%3].write(key, ls, samples...)
		b.members[(i+2)%3].write(key, ls, samples...)
	}
	return b, key
}

func TestInstantAggregationsOfAllSeriesFitTheMinimumMemory(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, key := newCrowdedCluster(t)
		self := b.members[0]
		same := func(handler func() http.Handler, expr string, code int) {
			t.Helper()
			form := instant(strings.ReplaceAll(expr, "ALL", `{__name__=~".+"}`))
			b.setBudget(0)
			want := ask(t, handler(), "query", form)
			b.setBudget(crowdBudget)
			got := ask(t, handler(), "query", form)
			require.Equal(t, code, got.code, "%s: %s", expr, got.Error)
			require.Equal(t, want.Error, got.Error, expr)
			require.ElementsMatch(t, want.Warnings, got.Warnings, expr)
			if code == http.StatusOK {
				require.Equal(t, want.requireComplete(t), got.requireComplete(t), expr)
			}
			used, refused := self.api.cfg.Memory.Used()
			require.Zero(t, used, expr)
			require.Zero(t, refused, expr)
		}
		tenant := func() http.Handler { return self.api.Tenant("a") }
		for _, expr := range []string{
			`topk(3, count by (__name__) (ALL))`,
			`count((ALL))`,
			`sum by (job, __name__) (ALL offset 90s)`,
			fmt.Sprintf(`avg by (job) (ALL @ %d)`, ms(90*time.Second)/1000),
			`quantile(0.9, ALL)`,
			`sum by (job) (rate(ALL[5m]))`,
			`max by (__name__) (last_over_time(ALL[150s]))`,
			`count(ALL) / scalar(m3{pod="3"})`,
		} {
			same(tenant, expr, http.StatusOK)
		}
		same(func() http.Handler { return self.api.AllTenants() }, `sort(count by (tenant_id, exported_tenant_id) (ALL))`, http.StatusOK)

		for i, v := range []float64{9e9, 5, 5} { // the majority's value is the lower one
			b.members[i].write(key, labels.FromStrings("__name__", "disputed"), sample{ms(0), v})
		}
		same(tenant, `max(ALL)`, http.StatusOK)

		b.write(key, labels.FromStrings("__name__", "same_labels"), sample{ms(0), 1})
		same(tenant, `sum(count_over_time(ALL[5m]))`, http.StatusUnprocessableEntity)
	})
}

// Members turn these reports into keepalives.
func TestSortingAHeadReportsProgress(t *testing.T) {
	b := newTestCluster(t, 1, 1)
	key := b.AddTenant("a")
	for i := range 1000 {
		b.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), sample{ms(0), 1})
	}
	q, err := b.members[0].ChunkQuerier(key, 0, ms(0))
	require.NoError(t, err)
	defer q.Close()
	reports := 0
	ctx := pace.WithProgress(t.Context(), func() { reports++ })
	require.True(t, q.Select(ctx, true, read.SelectHints(&peerpb.SelectRequest{MaxTime: ms(0)}), matchEverything).Next())
	require.Positive(t, reports)
}

// chunkSelects counts a member's selects that read chunks.
type chunkSelects struct {
	*member
	count *atomic.Int64
}

func (c chunkSelects) ChunkQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := c.member.ChunkQuerier(key, mint, maxt)
	return chunkSelectsQuerier{q, c.count}, err
}

type chunkSelectsQuerier struct {
	storage.ChunkQuerier
	count *atomic.Int64
}

func (q chunkSelectsQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	if hints.Func != "series" {
		q.count.Add(1)
	}
	return q.ChunkQuerier.Select(ctx, sorted, hints, ms...)
}

func TestAQueryOfTooManySeriesIsRefusedBeforeItReadsChunks(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newCrowdedCluster(t)
		self := b.members[0]
		var reads atomic.Int64
		self.api.cfg.Local = read.NewReader(self.ID, self.see, chunkSelects{self, &reads}, nil)
		b.members[1].hook = func() { reads.Add(1) }
		for _, c := range []struct {
			path, form string
			budget     int64
		}{
			{"query", instant(`{job!=""}`), crowdBudget},
			{"query", instant(`topk(101, {job!=""})`), crowdBudget},
			{"query", instant(`stddev by (__name__) ({job!=""})`), crowdBudget / 3},
			{"query_range", overRange(`sum(m0)`, 1000) + "&stats=true", crowdBudget}, // not in pieces
			{"query_range", overRange(`{job!=""}`, 1000), crowdBudget},
		} {
			b.setBudget(c.budget)
			got := ask(t, self.api.Tenant("a"), c.path, c.form)
			require.Equal(t, http.StatusUnprocessableEntity, got.code, c.form)
			require.Contains(t, got.Error, "cardinality report", c.form)
			require.Zero(t, reads.Load(), c.form)
			_, refused := self.api.cfg.Memory.Used()
			require.EqualValues(t, 1, refused, c.form)
		}
	})
}

// reservationRecorder records a query's memory when the response is written.
type reservationRecorder struct {
	http.ResponseWriter
	api   *API
	bytes *int64
}

func (r reservationRecorder) Write(b []byte) (int, error) {
	used, _ := r.api.cfg.Memory.Used()
	*r.bytes = max(*r.bytes, used)
	return r.ResponseWriter.Write(b)
}

func TestAQueryThatJustFitsIsNotRefusedEarly(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1)
		key, self := b.AddTenant("a"), b.members[0]
		for i := range 2048 {
			self.write(key, labels.FromStrings("__name__", "m", "job", fmt.Sprint(i%5), "pod", fmt.Sprintf("%0200d", i)), sample{ms(time.Minute), 1})
		}
		for _, expr := range []string{
			`m`, `m[5m]`, `topk(3, m)`, `m / m`, `sum without (pod) (rate(m[5m]))`,
			`sum by (job) (m)[1h:1m]`, `sum by (a) (label_replace(m, "a", "$1", "job", "(.*)"))[1h:1m]`,
		} {
			var needed int64
			b.setBudget(1 << 30)
			ask(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				self.api.Tenant("a").ServeHTTP(reservationRecorder{w, self.api, &needed}, r)
			}), "query", instant(expr)).requireComplete(t)
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/?"+instant(expr), nil)
			out, _, err := self.api.run(t.Context(), scope{tenant: "a"}, endpoint{handler: (*API).instant}, r, nil)
			require.NoError(t, err)
			out.close()
			needed = max(needed, out.account.Peak()) // a fold has freed its memory before the response
			b.setBudget(4 * (needed + 64<<10))       // accounts reserve in steps of this size
			got := self.query("a", expr)
			require.Equal(t, http.StatusOK, got.code, "%s: %s", expr, got.Error)
		}
	})
}
