package usage

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

var base = time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)

// testCluster is a cluster of members with real TSDBs that exchange reports over gRPC. Their write
// statistics are fake.
type testCluster struct {
	*apitest.Cluster
	t     *testing.T
	now   time.Time
	nodes []*member
	// These sets name the members that are unreachable (down), replaying their WALs (replaying), or
	// live but too old to support usage reports (old).
	down, replaying, old map[string]bool
	// largest is the size in bytes of the largest response from any member.
	largest atomic.Int64
}

type member struct {
	*Reporter
	*apitest.Node
	written writes
	bucket  map[string]int64 // size of each tenant's blocks in the bucket; nil if this member does not count them
}

func (m *member) bucketBytes(tenant string) *int64 {
	if m.bucket == nil {
		return nil
	}
	n := m.bucket[tenant]
	return &n
}

type writes map[string]Written

func (w writes) Written(f func(string, Written)) {
	for tenant, of := range w {
		f(tenant, of)
	}
}

func (w writes) WrittenBy(tenant string) Written { return w[tenant] }

func (w writes) WrittenByMinute(tenant string) (time.Time, []uint64, []uint64) {
	return base.Add(time.Hour), []uint64{60, uint64(60 * w[tenant].SamplesPerSecond)}, []uint64{0, w[tenant].Refused["too old"]}
}

// newTestCluster returns a cluster of n members with two replicas per slot.
func newTestCluster(t *testing.T, n int) *testCluster {
	b := &testCluster{t: t, now: base, down: map[string]bool{}, replaying: map[string]bool{}, old: map[string]bool{}}
	b.Cluster = apitest.New(t, func() time.Time { return base.Add(-24 * time.Hour) }, n)
	b.Apply(&clusterpb.PutRing{Name: "main", Tenants: []string{"*"}, ReplicationFactor: uint32(min(2, n)), Slots: 64})
	for i := range n {
		m := &member{Node: b.Start(fmt.Sprintf("n%d", i+1), tsdb.Config{Now: func() time.Time { return b.now }}), written: writes{}}
		group := fanout.New(fanout.Config{Self: m.Name, State: b.State, Health: b.health, Dial: b.Dial, Timeout: time.Minute})
		m.Reporter = New(Config{
			Self: m.Name, State: b.State, Health: b.health, Members: group, Store: m.DB, Writes: m.written, BucketBytes: m.bucketBytes,
			Now: func() time.Time { return b.now },
		})
		b.nodes = append(b.nodes, m)
		b.serve(m, group)
	}
	return b
}

func (b *testCluster) serve(m *member, group *fanout.Group) {
	srv := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		if b.old[m.Name] {
			return nil, status.Error(codes.NotFound, "this version has no such report")
		}
		resp, err := handle(ctx, req)
		if r, ok := resp.(*peerpb.ReportResponse); ok {
			b.largest.Store(max(b.largest.Load(), int64(len(r.GetAnswer()))))
		}
		return resp, err
	}))
	group.Register(srv)
	m.Serve(srv)
}

func (b *testCluster) health() (all []*clusterpb.Health) {
	for _, m := range b.State().Members() {
		h := &clusterpb.Health{Report: &clusterpb.Report{Node: m.GetName(), Ready: !b.replaying[m.GetName()]}}
		if b.down[m.GetName()] {
			h.LastContactMs = time.Hour.Milliseconds()
		}
		all = append(all, h)
	}
	return all
}

// write stores one sample for each of a metric's series on the series' replicas.
func (b *testCluster) write(key tsdb.Key, metric string, from, to int) {
	for i := from; i < to; i++ {
		s := apitest.Series{Labels: labels.FromStrings("__name__", metric, "pod", fmt.Sprint("p", i)), Samples: []apitest.Sample{{T: b.now.UnixMilli(), V: 1}}}
		replicas := b.Replicas(key, s.Labels)
		for _, m := range b.nodes {
			if slices.Contains(replicas, m.Store) {
				m.Write(key, s)
			}
		}
	}
}

// list calls GET /api/v1/usage on a member, with the given query string.
func (b *testCluster) list(m *member, query string) List {
	b.t.Helper()
	body, err := m.List(httptest.NewRequestWithContext(b.t.Context(), http.MethodGet, "/api/v1/usage?"+query, nil))
	require.NoError(b.t, err)
	return body.(List)
}

// one requests the usage of a single tenant from a member.
func (b *testCluster) one(m *member, id string) (OneTenant, error) {
	r := httptest.NewRequestWithContext(b.t.Context(), http.MethodGet, "/api/v1/tenants/x/usage", nil)
	r.SetPathValue("id", id)
	body, err := m.Tenant(r)
	if err != nil {
		return OneTenant{}, err
	}
	return body.(OneTenant), nil
}

func toJSON(t *testing.T, v any) string {
	t.Helper()
	text, err := json.Marshal(v)
	require.NoError(t, err)
	return string(text)
}
