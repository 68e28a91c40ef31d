package prom

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// stuck is a Read service that blocks each read until the caller cancels it.
type stuck struct {
	peerpb.UnimplementedReadServer
	entered, left chan struct{}
}

func (s stuck) Select(_ *peerpb.SelectRequest, to grpc.ServerStreamingServer[peerpb.SelectResponse]) error {
	if err := to.SendHeader(nil); err != nil {
		return err
	}
	s.entered <- struct{}{}
	<-to.Context().Done()
	s.left <- struct{}{}
	return to.Context().Err()
}

// queriesOf returns a ClusterQueries for each member of the cluster. The members listed in down do
// not respond.
func queriesOf(t *testing.T, b *testCluster, down ...string) map[string]*ClusterQueries {
	conns, out := map[string]*grpc.ClientConn{}, map[string]*ClusterQueries{}
	for _, m := range b.members {
		g := fanout.New(fanout.Config{
			Self: m.Name, State: b.State,
			Health: func() (all []*clusterpb.Health) {
				for _, m := range b.members {
					all = append(all, &clusterpb.Health{Report: &clusterpb.Report{Node: m.Name}})
				}
				return all
			},
			Dial: func(_ context.Context, node string) (*grpc.ClientConn, error) {
				if slices.Contains(down, node) {
					return nil, errors.New("refused")
				}
				return conns[node], nil
			},
		})
		out[m.Name] = ShareQueries(m.api, g)
		srv := grpc.NewServer()
		g.Register(srv)
		conns[m.Name] = apitest.Serve(t, srv)
	}
	return out
}

// askInBackground sends a query that hangs on one member, and returns a channel that receives the
// response.
func askInBackground(t *testing.T, h http.Handler, path string, hangs stuck) <-chan reply {
	answer := make(chan reply, 1)
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api/v1/"+path, nil)
	r.RemoteAddr = "10.0.0.9:4711"
	r.Header.Set("User-Agent", "Grafana/11.2")
	go func() { answer <- record(t, h, r) }()
	<-hangs.entered
	return answer
}

func TestACancelledQueryStopsOnAllMembers(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := shown(t)
		b.AddTenant("b")
		hangs := stuck{entered: make(chan struct{}, 9), left: make(chan struct{}, 9)}
		b.members[2].serve(hangs)
		queries := queriesOf(t, b)
		asked := b.members[0].api
		answer := askInBackground(t, asked.Tenant("a"), "query_range?query=sum(m)&start=1789999000&end=1789999900&step=15", hangs)

		operator := Caller{Operator: true, Name: "operator token ab12"}
		list := queries["n2"].List(t.Context(), operator)
		require.Empty(t, list.Missing)
		require.Len(t, list.Queries, 1)
		got := list.Queries[0]
		require.True(t, strings.HasPrefix(got.ID, "n1-"), got.ID)
		got.ID, got.MemoryBytes = "", 0
		require.Equal(t, RunningQuery{
			Node: "n1", Tenant: "a", Endpoint: "query_range", Query: "sum(m)", RangeSeconds: 900, StepSeconds: 15,
			From: "10.0.0.9", Client: "Grafana/11.2", Started: base,
		}, got)
		id := list.Queries[0].ID

		for name, other := range map[string]Caller{"another tenant": {Tenant: "b"}, "nobody": {}} {
			require.Empty(t, queries["n2"].List(t.Context(), other).Queries, name)
			_, err := queries["n2"].Cancel(t.Context(), id, other)
			require.Equal(t, ErrNoQuery, err, name)
		}
		done, err := queries["n2"].Cancel(t.Context(), id, operator)
		require.NoError(t, err)
		require.Equal(t, CancelledQuery{id, true}, done)
		<-hangs.left
		end := <-answer
		require.Equal(t, statusClosed, end.code)
		require.Equal(t, "canceled", end.Type)
		require.Equal(t, "the query was cancelled by operator token ab12", end.Error)
		require.Equal(t, cause.Set{cause.CancelledByOperator}, end.causes)
		require.False(t, end.complete)
		require.Empty(t, queries["n2"].List(t.Context(), operator).Queries)
		_, err = queries["n2"].Cancel(t.Context(), id, operator)
		require.Equal(t, ErrNoQuery, err)
	})
}

func TestATenantSeesAndCancelsItsOwnQueries(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := shown(t)
		hangs := stuck{entered: make(chan struct{}, 9), left: make(chan struct{}, 9)}
		b.members[2].serve(hangs)
		queries := queriesOf(t, b)["n1"]
		mux := http.NewServeMux()
		for _, pattern := range TenantQueryPaths() {
			mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { queries.ServeTenant(w, r, "a") })
		}
		call := func(method, path string) (int, string) {
			w := httptest.NewRecorder()
			mux.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, nil))
			return w.Code, strings.TrimSpace(w.Body.String())
		}

		api := b.members[0].api
		byOperator := askInBackground(t, http.HandlerFunc(api.ServeOperator), "query?tenant=a&"+instant("m"), hangs)
		code, text := call(http.MethodGet, "/api/v1/queries")
		require.Equal(t, http.StatusOK, code)
		require.Equal(t, `{"queries":[],"missing":[],"recent":{"slowest":[],"largest":[],"failed":[]}}`, text, "the operator's queries are not the tenant's")
		operators := api.Running(Caller{Operator: true}, 10)[0].ID
		code, refusal := call(http.MethodDelete, "/api/v1/queries/"+operators)
		require.Equal(t, http.StatusNotFound, code)

		own := askInBackground(t, api.Tenant("a"), "series?match[]=m", hangs)
		mine := api.Running(Caller{Tenant: "a"}, 10)
		require.Len(t, mine, 1)
		require.Equal(t, "m", mine[0].Query)
		code, text = call(http.MethodDelete, "/api/v1/queries/"+mine[0].ID)
		require.Equal(t, http.StatusOK, code)
		require.Equal(t, `{"id":"`+mine[0].ID+`","cancelled":true}`, text)
		require.Equal(t, "the query was cancelled by tenant a at 192.0.2.1", (<-own).Error)
		for _, id := range []string{mine[0].ID, "n1-0", "n9-0", "nothing"} {
			code, text = call(http.MethodDelete, "/api/v1/queries/"+id)
			require.Equal(t, http.StatusNotFound, code, id)
			require.Equal(t, refusal, text, "the answer is the same whether there is such a query or not")
		}
		api.Cancel(operators, Caller{Operator: true, Name: "root"})
		<-byOperator
	})
}

func TestAQueryThatWaitsCanBeCancelled(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		api := shown(t).members[0].api
		api.gate = querylimit.NewGate(func() int { return 1 })
		leave, err := api.gate.Start(t.Context(), "b")
		require.NoError(t, err)
		answer := make(chan reply, 1)
		go func() { answer <- ask(t, api.Tenant("a"), "query", instant("m")) }()
		testkit.Until(t, "the requests wait at the gate", func() bool { return api.gate.Waiting() == 1 })
		operator := Caller{Operator: true, Name: "root"}
		waiting := api.Running(operator, 10)
		require.Len(t, waiting, 1)
		require.True(t, waiting[0].Waiting)
		require.True(t, api.Cancel(waiting[0].ID, operator))
		require.Equal(t, "the query was cancelled by root", (<-answer).Error)
		leave()
		ask(t, api.Tenant("a"), "query", instant("m")).requireComplete(t)
	})
}

func TestTheMemberOfAQuery(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 2, 1)
		queries := queriesOf(t, b, "n2")["n1"]
		require.Equal(t, []string{"n2"}, queries.List(t.Context(), Caller{Operator: true}).Missing)
		_, err := queries.Cancel(t.Context(), "n2-x", Caller{Operator: true})
		require.ErrorContains(t, err, "request report from n2: refused")
		require.Equal(t, "rack-7-a", nodeOf("rack-7-a-k3f9"))
	})
}

func TestLongTextsOfAQueryAreCut(t *testing.T) {
	require.Equal(t, "ab…", truncateText("abä", 3)) // the limit falls in the middle of a multi-byte character
	list := longestFirst([]RunningQuery{{Seconds: 1}, {Seconds: 5}, {Seconds: 3}}, 2)
	require.Len(t, list, 2)
	require.InDelta(t, 5, list[0].Seconds, 0)
}

func TestEveryRouteWaitsAtTheGateAndCanBeCancelled(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1)
		a, operator := b.members[0].api, Caller{Operator: true, Name: "test"}
		a.gate = querylimit.NewGate(func() int { return 1 })
		leave, err := a.gate.Start(t.Context(), "b")
		require.NoError(t, err)
		defer leave()
		for _, path := range Paths() {
			ctx, cancel := context.WithCancel(t.Context())
			var served sync.WaitGroup
			w := httptest.NewRecorder()
			r := httptest.NewRequestWithContext(ctx, http.MethodGet, path+"?query=1", nil)
			if path == "/api/v1/read" {
				r = readRequest(t, "", 0, readQuery("m"))
			}
			served.Go(func() { a.ServeTenant(w, r, "a") })
			testkit.Until(t, "the requests wait at the gate", func() bool { return a.gate.Waiting() == 1 })
			require.True(t, a.Cancel(a.Running(operator, 1)[0].ID, operator))
			served.Wait()
			cancel()
			require.Equal(t, statusClosed, w.Code, path)
		}
	})
}
