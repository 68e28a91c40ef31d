package usage

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/prometheus/client_golang/api"
	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func ids(l List) (all []string) {
	for _, t := range l.Tenants {
		all = append(all, t.ID)
	}
	return all
}

func TestEachSeriesCountsOnceWhoeverIsAlive(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		a, c := b.AddTenant("team-a"), b.AddTenant("team-c")
		b.AddTenant("idle")
		b.write(a, "up", 0, 200)
		b.write(c, "up", 0, 50)
		check := func(m *member) {
			t.Helper()
			l := b.list(m, "")
			require.Equal(t, []string{"team-a", "team-c", "idle"}, ids(l))
			require.EqualValues(t, 200, l.Tenants[0].Series)
			require.EqualValues(t, 200, l.Tenants[0].NewSeries)
			require.EqualValues(t, 250, l.Sum.Series)
			require.Equal(t, 3, l.Total)
		}
		for _, m := range b.nodes {
			check(m)
			require.Empty(t, b.list(m, "").Missing)
		}
		b.replaying["n1"] = true
		check(b.nodes[0])
		require.Empty(t, b.list(b.nodes[0], "").Missing)
		b.replaying["n1"], b.down["n2"] = false, true
		b.now = b.now.Add(time.Minute)
		for _, m := range []*member{b.nodes[0], b.nodes[2]} {
			check(m)
			require.Equal(t, []string{"n2"}, b.list(m, "").Missing)
		}
	})
}

// During a rolling upgrade, some live members do not support the usage reports yet.
func TestOthersCountTheSeriesOfAMemberThatDoesNotAnswer(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.write(b.AddTenant("team-a"), "up", 0, 200)
		b.old["n2"] = true
		l := b.list(b.nodes[0], "")
		require.EqualValues(t, 200, l.Sum.Series)
		require.Equal(t, []string{"n2"}, l.Missing)
		one, err := b.one(b.nodes[2], "team-a")
		require.NoError(t, err)
		require.EqualValues(t, 200, one.Series)

		b.old["n2"], b.down["n3"] = false, true // n2 is now the only live replica of some series
		l = b.list(b.nodes[0], "")
		require.EqualValues(t, 200, l.Sum.Series)
		require.Equal(t, []string{"n3"}, l.Missing)
	})
}

func TestListIsSortedAndInPages(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 2)
		for _, id := range []string{"a1", "a2", "b1", "b2"} {
			b.AddTenant(id)
		}
		b.Apply(&clusterpb.PutTenant{Id: "b2", Spec: &clusterpb.TenantSpec{Limits: &clusterpb.Limits{SamplesPerSecond: proto.Int64(10)}}})
		b.nodes[0].written["a1"] = Written{SamplesPerSecond: 100, Refused: map[string]uint64{"too old": 1}}
		b.nodes[1].written["a1"] = Written{SamplesPerSecond: 50, Refused: map[string]uint64{"too old": 1, "other": 5}}
		b.nodes[1].written["b1"] = Written{SamplesPerSecond: 120, Refused: map[string]uint64{"too old": 3}}
		b.nodes[0].written["b2"] = Written{SamplesPerSecond: 4, OfferedSamples: 12.04}
		for query, want := range map[string][]string{
			"sort=id":                            {"a1", "a2", "b1", "b2"},
			"sort=id&offset=1&limit=2":           {"a2", "b1"},
			"sort=id&match=2":                    {"a2", "b2"},
			"sort=samples_per_second":            {"a1", "b1", "b2", "a2"},
			"sort=samples_per_second&match=b":    {"b1", "b2"},
			"sort=refused&limit=1":               {"a1"},
			"sort=refused&limit=1&offset=1":      {"b1"},
			"sort=limit&limit=1":                 {"b2"},
			"sort=samples_per_second&offset=999": nil,
		} {
			require.Equal(t, want, ids(b.list(b.nodes[0], query)), query)
		}
		first := b.list(b.nodes[1], "sort=refused").Tenants[0]
		require.Equal(t, []Refused{{"other", 5}, {"too old", 2}}, first.RefusedByReason)
		require.Equal(t, `[{"limit":"samples_per_second","used":12,"of":10}]`, toJSON(t, b.list(b.nodes[1], "sort=limit").Tenants[0].Limits))
		require.Equal(t, `{"tenants":[],"total":0,"sum":{"series":0,"new_series":0,"samples_per_second":0,"refused":0,"memory_bytes":0,"disk_bytes":0,"bucket_bytes":null},"missing":[]}`,
			toJSON(t, b.list(b.nodes[0], "match=nobody")))
		b.nodes[1].bucket = map[string]int64{"a2": 7, "b1": 9}
		b.nodes[0].bucket = map[string]int64{"a2": 6, "b1": 9} // n1 was responsible for measuring the bucket until just now, and still reports sizes
		b.now = b.now.Add(time.Minute)                         // let the members' cached usage expire
		byBucket := b.list(b.nodes[0], "sort=bucket")
		require.Equal(t, []string{"b1", "a2", "a1", "b2"}, ids(byBucket))
		require.Equal(t, "16 9 0", fmt.Sprint(*byBucket.Sum.BucketBytes, *byBucket.Tenants[0].BucketBytes, *byBucket.Tenants[2].BucketBytes))
		for _, query := range []string{"sort=size", "limit=0", "limit=1001", "offset=-1", "limit=x", "offset=1001"} {
			_, err := b.nodes[0].List(httptest.NewRequest(http.MethodGet, "/api/v1/usage?"+query, nil))
			require.ErrorContains(t, err, "want ", query)
		}
	})
}

// With many tenants, usage is requested only for the top tenants, even though each member sees only
// part of each tenant's usage.
func TestFirstOfManyTenants(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		const many = 2100
		for i := range many {
			id := fmt.Sprintf("t%04d", i)
			b.PutTenant(id)
			for k, m := range b.nodes {
				m.written[id] = Written{SamplesPerSecond: float64(i%1000 + (i+k)%3)}
			}
		}
		l := b.list(b.nodes[0], "sort=samples_per_second&limit=3")
		require.Less(t, b.largest.Load(), int64(40<<10)) // one tenant's usage takes about 200 bytes
		require.Equal(t, []string{"t0999", "t1999", "t0998"}, ids(l))
		require.InDelta(t, 3*999+3, l.Tenants[0].SamplesPerSecond, 0)
		require.Equal(t, many, l.Total)
		require.Equal(t, l.Sum, b.list(b.nodes[0], "sort=id&limit=1").Sum)
		require.Equal(t, []string{"t0998", "t1998"}, ids(b.list(b.nodes[1], "sort=samples_per_second&limit=2&offset=2")))
	})
}

func TestATenantThatIsCreatedMeanwhileIsLeftOut(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1)
		for i := range 200 {
			b.PutTenant(fmt.Sprintf("t%03d", i))
		}
		n := b.nodes[0]
		before := b.State()
		n.cfg.State = func() *state.State { // only the first call returns the old state
			n.cfg.State = b.State
			return before
		}
		b.PutTenant("new")
		n.written["new"] = Written{SamplesPerSecond: 9}
		require.Equal(t, []string{"t000", "t001"}, ids(b.list(n, "sort=samples_per_second&limit=2")))
	})
}

func TestMembersLeaveOutTenantsThatTheyDoNotKnow(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1)
		b.AddTenant("busy")
		b.AddTenant("idle")
		n := b.nodes[0]
		n.written["busy"] = Written{SamplesPerSecond: 1}
		got, err := n.localList(t.Context(), listQuery{moment: n.moment([]string{"n1"}), Tenants: []string{"busy", "idle"}})
		require.NoError(t, err)
		require.Len(t, got.Rows, 1)
		require.Equal(t, []string{"busy", "idle"}, ids(b.list(n, "")))
	})
}

func TestOneTenantHasItsLastHour(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		a := b.AddTenant("team-a")
		b.write(a, "up", 0, 90)
		b.nodes[0].written["team-a"] = Written{SamplesPerSecond: 5, Refused: map[string]uint64{"too old": 7}}
		record := func(nodes ...*member) {
			for _, m := range nodes {
				require.NoError(t, m.record(t.Context()))
			}
		}
		b.now = base.Add(57 * time.Minute)
		record(b.nodes...)
		b.now = base.Add(58 * time.Minute)
		b.write(a, "up", 90, 120)
		record(b.nodes[:2]...) // the third node has only just started
		b.now = base.Add(59 * time.Minute)
		record(b.nodes...)
		b.now = base.Add(time.Hour)
		record(b.nodes...)

		got, err := b.one(b.nodes[1], "team-a")
		require.NoError(t, err)
		require.EqualValues(t, 120, got.Series)
		require.Positive(t, got.DiskBytes)
		require.Positive(t, got.MemoryBytes)
		h := got.History
		require.Equal(t, base.Add(time.Hour).UnixMilli(), h.EndMS)
		for _, list := range [][]*float64{h.Series, h.SamplesPerSecond, h.Refused} {
			require.Len(t, list, 60)
		}
		require.Equal(t, `[null,90]`, toJSON(t, h.Series[56:58]))
		require.InDelta(t, 120, *h.Series[58], 40) // the series count is extrapolated from two of the three nodes
		require.InDelta(t, 120, *h.Series[59], 0)
		require.Equal(t, `[null,3,5]`, toJSON(t, h.SamplesPerSecond[57:]))
		require.Equal(t, `[null,0,7]`, toJSON(t, h.Refused[57:]))

		_, err = b.one(b.nodes[0], "nobody")
		require.ErrorContains(t, err, `there is no tenant "nobody"`)
	})
}

// The response must be readable by Prometheus' own API client.
func TestCardinalityOfTheCluster(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		a, c := b.AddTenant("team-a"), b.AddTenant("team-c")
		b.write(a, "up", 0, 60)
		b.write(a, "requests_total", 0, 150)
		b.write(c, "up", 0, 40)
		srv := testkit.NewServer(t, http.HandlerFunc(b.nodes[0].ServeOperator))
		client, err := api.NewClient(api.Config{Address: srv.URL, Client: srv.Client()})
		require.NoError(t, err)
		got, err := promapi.NewAPI(client).TSDB(t.Context(), promapi.WithLimit(2))
		require.NoError(t, err)
		require.Equal(t, 250, got.HeadStats.NumSeries)
		require.Equal(t, 250, got.HeadStats.ChunkCount)
		require.Equal(t, 152, got.HeadStats.NumLabelPairs)
		require.Equal(t, []promapi.Stat{{Name: "requests_total", Value: 150}, {Name: "up", Value: 100}}, got.SeriesCountByMetricName)
		require.Equal(t, []promapi.Stat{{Name: "pod", Value: 150}, {Name: "__name__", Value: 2}}, got.LabelValueCountByLabelName)
		require.Equal(t, []promapi.Stat{{Name: "__name__=requests_total", Value: 150}, {Name: "__name__=up", Value: 100}}, got.SeriesCountByLabelValuePair)

		all, missing, err := b.nodes[1].status(t.Context(), "", 10, false)
		require.NoError(t, err)
		require.Empty(t, missing)
		require.Equal(t, []NamedCount{{"team-a", 210}, {"team-c", 40}}, all.SeriesCountByTenant)
		b.now = b.now.Add(time.Minute) // let the cached results expire
		b.write(c, "down", 0, 5)
		one, _, err := b.nodes[1].status(t.Context(), "team-c", 10, false)
		require.NoError(t, err)
		require.Equal(t, []NamedCount{{"up", 40}, {"down", 5}}, one.SeriesCountByMetricName)
		require.Equal(t, one.SeriesCountByMetricName, one.NewSeriesCountByMetricName)
		require.Equal(t, b.now.Add(-time.Hour).Format(time.RFC3339), one.NewSeriesSince)
		require.Nil(t, one.SeriesCountByTenant)
	})
}

// Tenants may send any number of cardinality requests: only a few are processed at once, and
// operators do not queue behind tenants.
func TestTenantsQuestionsWaitForEachOther(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1)
		for _, id := range []string{"team-a", "team-b"} {
			b.write(b.AddTenant(id), "up", 0, 3)
		}
		n := b.nodes[0]
		ask := func(serve http.HandlerFunc) int {
			w := httptest.NewRecorder()
			serve(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, StatusPath, nil))
			return w.Code
		}
		n.tenantCache.turn <- struct{}{} // simulate a slow cardinality computation for a tenant
		codes := make(chan int)
		for _, id := range []string{"team-a", "team-a", "team-a", "team-b"} {
			go func() {
				codes <- ask(func(w http.ResponseWriter, r *http.Request) { n.ServeTenant(w, r, id) })
			}()
		}
		testkit.Until(t, "the requests wait at the gate", func() bool { return n.tenants.Waiting() == 2 })
		require.Equal(t, http.StatusOK, ask(n.ServeOperator))
		<-n.tenantCache.turn
		for range 4 {
			require.Equal(t, http.StatusOK, <-codes)
		}
	})
}

func TestStatusRefusesBadInput(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1)
		b.AddTenant("team-a")
		for query, want := range map[string]string{
			"?limit=0":        `{"status":"error","errorType":"bad_data","error":"limit \"0\": want a number from 1 to 10000"}`,
			"?tenant=":        `{"status":"error","errorType":"bad_data","error":"tenant: want one tenant, or leave it out for all"}`,
			"?tenant=unknown": `{"status":"error","errorType":"not_found","error":"there is no such tenant"}`,
		} {
			w := httptest.NewRecorder()
			b.nodes[0].ServeOperator(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, StatusPath+query, nil))
			require.JSONEq(t, want, w.Body.String(), query)
			require.GreaterOrEqual(t, w.Code, 400)
		}
	})
}
