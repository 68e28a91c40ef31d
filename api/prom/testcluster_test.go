package prom

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// base is the evaluation time of test queries. It is a whole minute, so that query
// steps align with the samples.
var base = time.Unix(1_790_000_000/60*60, 0).UTC()

func ms(before time.Duration) int64 { return base.Add(-before).UnixMilli() }

// testCluster is a cluster whose members each have a real TSDB, a real gRPC Read service and a
// query API. Its control state commands are dated an hour before the evaluation time of test
// queries.
type testCluster struct {
	*apitest.Cluster
	t       testing.TB
	members []*member
	bucket  *testBucket // nil without Store Gateways
}

type member struct {
	*apitest.Node
	cluster *testCluster
	status  func(tsdb.Status) tsdb.Status // overrides the status that the member reports; may be nil
	broken  error                         // if set, the error that every read returns
	state   atomic.Pointer[state.State]   // control state that the member sees; nil means the latest
	reader  *read.Reader
	api     *API
	opening func(tsdb.Key) error // called before each opening of a tenant; may be nil
	hook    func()               // called whenever another member dials this member
}

func (m *member) ChunkQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	if m.broken != nil {
		return nil, m.broken
	}
	if m.opening != nil {
		if err := m.opening(key); err != nil {
			return nil, err
		}
	}
	return m.DB.ChunkQuerier(key, mint, maxt)
}

func (m *member) Stamps(key tsdb.Key, mint, maxt int64) ([]tsdb.Stamp, error) {
	if m.broken != nil {
		return nil, m.broken
	}
	return m.DB.Stamps(key, mint, maxt)
}

func (m *member) RepairQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	return m.ChunkQuerier(key, mint, maxt)
}

func (m *member) Exemplars(ctx context.Context, key tsdb.Key, mint, maxt int64, selectors ...[]*labels.Matcher) ([]exemplar.QueryResult, error) {
	return m.DB.Exemplars(ctx, key, mint, maxt, selectors...)
}

func (m *member) Metadata(ctx context.Context, key tsdb.Key) ([]tsdb.Metadata, error) {
	return m.DB.Metadata(ctx, key)
}

func (m *member) Status(key tsdb.Key) tsdb.Status {
	st := m.DB.Status(key)
	if m.status != nil {
		return m.status(st)
	}
	return st
}

func (m *member) see() *state.State {
	if st := m.state.Load(); st != nil {
		return st
	}
	return m.cluster.State()
}

// newTestCluster returns a cluster of n members, with one ring of replication factor rf across all
// of them.
func newTestCluster(t testing.TB, n, rf int, change ...func(*Config)) *testCluster {
	t.Helper()
	return newTestClusterAt(t, base.Add(-time.Hour), n, rf, change...)
}

// newTestClusterAt is like newTestCluster, but applies the commands at the given time.
func newTestClusterAt(t testing.TB, clock time.Time, n, rf int, change ...func(*Config)) *testCluster {
	t.Helper()
	return newTestClusterOf(t, statetest.New(t, func() time.Time { return clock }, nil), n, rf, change...)
}

// newTestClusterOf is like newTestCluster, but extends the given cluster of one member.
func newTestClusterOf(t testing.TB, control *statetest.Cluster, n, rf int, change ...func(*Config)) *testCluster {
	t.Helper()
	b := &testCluster{t: t, Cluster: apitest.From(t, control)}
	for i := 2; i <= n; i++ {
		b.Join(fmt.Sprintf("n%d", i))
	}
	b.Apply(&clusterpb.PutRing{
		Name: "main", Tenants: []string{"*"}, ReplicationFactor: uint32(rf), Slots: 16,
	})
	for i := range n {
		b.start(fmt.Sprintf("n%d", i+1), change...)
	}
	return b
}

// start runs a member with an empty store.
func (b *testCluster) start(name string, change ...func(*Config)) *member {
	m := &member{Node: b.Start(name, tsdb.Config{Deletions: func(key tsdb.Key) deleted.Set { return read.DeletionsOf(b.State(), key) }}), cluster: b}
	b.members = append(b.members, m)
	m.reader = read.NewReader(m.ID, m.see, m, nil)
	m.serve(m.reader)
	cfg := Config{
		Self: m.Name, Local: m.reader, State: m.see, Dial: b.dial, HeadSeries: m.DB.Series,
		Now: func() time.Time { return base }, MemberTimeout: 20 * time.Second, Version: "1.2.3",
	}
	for _, f := range change {
		f(&cfg)
	}
	m.api = New(cfg)
	return m
}

// serve replaces the member's Read service.
func (m *member) serve(s peerpb.ReadServer) {
	srv := grpc.NewServer()
	peerpb.RegisterReadServer(srv, s)
	m.Serve(srv)
}

func (b *testCluster) dial(ctx context.Context, node string) (*grpc.ClientConn, error) {
	if hook := b.member(node).hook; hook != nil {
		hook()
	}
	return b.Dial(ctx, node)
}

func (b *testCluster) member(name string) *member {
	for _, m := range b.members {
		if m.Name == name {
			return m
		}
	}
	b.t.Fatalf("no member %s", name)
	return nil
}

// replicas returns the members that hold a series.
func (b *testCluster) replicas(key tsdb.Key, ls labels.Labels) []*member {
	var out []*member
	for _, store := range b.Replicas(key, ls) {
		out = append(out, b.member(b.State().Store(store).Node))
	}
	return out
}

type sample struct {
	t int64
	v float64
}

// write stores samples of a series on all of its replicas, like an acknowledged write.
func (b *testCluster) write(key tsdb.Key, ls labels.Labels, samples ...sample) {
	b.t.Helper()
	for _, m := range b.replicas(key, ls) {
		m.write(key, ls, samples...)
	}
}

func (m *member) write(key tsdb.Key, ls labels.Labels, samples ...sample) {
	m.cluster.t.Helper()
	series := apitest.Series{Labels: ls}
	for _, s := range samples {
		series.Samples = append(series.Samples, apitest.Sample{T: s.t, V: s.v})
	}
	m.Write(key, series)
}

// reply is a decoded response from the query API.
type reply struct {
	code     int
	complete bool
	causes   cause.Set
	Status   string
	Data     json.RawMessage
	Error    string
	Type     string `json:"errorType"`
	Warnings []string
	Infos    []string
}

// ask sends a request to a handler; form is a query string.
func ask(t testing.TB, h http.Handler, path, form string) reply {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api/v1/"+path+"?"+form, nil)
	return record(t, h, r)
}

func record(t testing.TB, h http.Handler, r *http.Request) reply {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	out := reply{code: w.Code, complete: w.Header().Get("Muster-Complete") == "true"}
	out.causes = cause.Read(w.Header())
	require.NoError(t, json.Unmarshal(w.Body.Bytes(), &out), "%s", w.Body)
	return out
}

// instant returns the encoded parameters of an instant query at the tests' fixed evaluation time.
func instant(expr string, more ...string) string {
	v := url.Values{"query": {expr}, "time": {fmt.Sprint(base.Unix())}}
	for i := 0; i+1 < len(more); i += 2 {
		v.Set(more[i], more[i+1])
	}
	return v.Encode()
}

// query runs a tenant's instant query on the member, at the tests' fixed evaluation time.
func (m *member) query(tenant, expr string, more ...string) reply {
	m.cluster.t.Helper()
	return ask(m.cluster.t, m.api.Tenant(tenant), "query", instant(expr, more...))
}

// requireComplete requires a complete, successful response and returns its data.
func (r reply) requireComplete(t testing.TB) string {
	t.Helper()
	require.Equal(t, http.StatusOK, r.code, "%s", r.Error)
	require.True(t, r.complete, "%v", r.Warnings)
	require.Empty(t, r.Warnings)
	return string(r.Data)
}

// requireIncomplete requires the error for an incomplete result and returns its text.
func (r reply) requireIncomplete(t testing.TB) string {
	t.Helper()
	require.Equal(t, http.StatusServiceUnavailable, r.code, "%s", r.Data)
	require.Equal(t, "unavailable", r.Type)
	require.False(t, r.complete)
	require.Equal(t, strings.HasPrefix(r.Error, "incomplete answer"), r.causes.Has(cause.Incomplete), r.Error)
	require.Equal(t, strings.Contains(r.Error, "not answer"), r.causes.Has(cause.NodesSilent), r.Error)
	return r.Error
}

// Tenant returns an HTTP handler that serves one tenant.
func (a *API) Tenant(tenant string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { a.ServeTenant(w, r, tenant) })
}

// AllTenants returns an HTTP handler that serves queries across all tenants.
func (a *API) AllTenants() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { a.serve(w, r, scope{all: true}) })
}
