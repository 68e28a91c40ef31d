package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/decommission"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// testCluster is a cluster of members with real stores and services, and a ring with replication
// factor 3. Tests choose the stores to which each sample is written.
type testCluster struct {
	*apitest.Cluster
	t     testing.TB
	key   tsdb.Key
	nodes []*testNode
	down  map[string]bool
	// announced holds the control state revision that a lagging node confirms in its
	// heartbeat. Nodes that are not listed confirm the latest revision.
	announced map[string]uint64
	gaps      []tsdb.Gap // time ranges that nodes started afterwards report as lost for the tenant
	// unshippedExpiry is when the oldest sample that is not uploaded yet passes its retention, as all
	// nodes report it in their heartbeats (Report.UnshippedExpiryMs).
	unshippedExpiry int64
	// storage is the configuration of the nodes that start afterwards, without Dir and Deletions.
	storage tsdb.Config
}

type testNode struct {
	*apitest.Node
	missed *fakeMisses
	healer *Healer
	reader *read.Reader
	behind atomic.Pointer[state.State] // if set, the state from which the node takes deletions and serves digests

	keptDir   string
	custodian *decommission.Custodian

	dir    string
	marks  *Watermarks
	copier *Copier
}

func newTestCluster(t testing.TB, n int) *testCluster { return newTestClusterOf(t, n, 16) }

func newTestClusterOf(t testing.TB, n int, slots uint32) *testCluster {
	b := &testCluster{t: t, down: map[string]bool{}}
	b.Cluster = apitest.New(t, func() time.Time { return time.Now().Add(-5 * time.Hour) }, n)
	b.Apply(&clusterpb.PutRing{Name: "main", Tenants: []string{"*"}, ReplicationFactor: 3, Slots: slots})
	b.key = b.AddTenant("acme")
	for i := 1; i <= n; i++ {
		b.start(fmt.Sprintf("n%d", i))
	}
	return b
}

// start runs a member with an empty store.
func (b *testCluster) start(name string) {
	t, dir := b.t, b.t.TempDir()
	require.NoError(t, durable.WriteJSON(filepath.Join(dir, "gaps.json"), map[string][]tsdb.Gap{b.key.String(): b.gaps}))
	b.nodes = append(b.nodes, b.open(name, dir))
}

// open runs a member with the store in dir.
func (b *testCluster) open(name, dir string) *testNode {
	t := b.t
	p := &testNode{missed: &fakeMisses{of: map[ring.Store]map[int64]bool{}}, dir: dir, keptDir: t.TempDir()}
	cfg := b.storage
	cfg.Dir = dir
	cfg.Deletions = func(key tsdb.Key) deleted.Set { return read.DeletionsOf(cmp.Or(p.behind.Load(), b.State()), key) }
	p.Node = b.Start(name, cfg)
	p.custodian = decommission.NewCustodian(decommission.CustodianConfig{
		Dir: p.keptDir, Store: p.ID, Data: p.DB, State: b.State, Propose: b.Propose, Health: b.reports, Now: time.Now, Current: func() bool { return true },
	})
	require.NoError(t, p.custodian.Open(t.Context()))
	var err error
	if p.marks, err = OpenWatermarks(filepath.Join(dir, "backfill.json")); err != nil {
		t.Log(err)
	}
	b.serve(p, b.server(p))
	p.healer = New(Config{
		Node: name, Store: p.ID, State: b.slowState, Health: b.health, Dial: b.dial, Data: p.DB, Missed: p.missed, Watermarks: p.marks, Kept: p.custodian.Kept,
		Ready: func() bool { return true }, Window: 2 * time.Hour, Settle: time.Nanosecond, Series: func() int64 { return 10 },
		File: t.TempDir() + "/compared.json", Log: slog.New(slog.NewTextHandler(t.Output(), nil)), Reg: prometheus.NewRegistry(),
	})
	p.copier = NewCopier(p.healer)
	p.copier.checkSpace = nil
	return p
}

// reopen restarts a node. If stopped is not nil, it is called while the node is down.
func (b *testCluster) reopen(i int, stopped func()) *testNode {
	old := b.nodes[i]
	require.NoError(b.t, old.DB.Close())
	if stopped != nil {
		stopped()
	}
	b.nodes[i] = b.open(old.Name, old.dir)
	return b.nodes[i]
}

func (b *testCluster) server(p *testNode) *Server {
	return NewServer(func() *state.State { return cmp.Or(p.behind.Load(), b.State()) }, p.DB, p.marks, p.missed, p.custodian.Kept)
}

// slowState returns the control state after a short sleep. Work takes no time on the virtual clock,
// so without the sleep even the shortest backoff would never expire between two healer rounds.
func (b *testCluster) slowState() *state.State {
	time.Sleep(100 * time.Microsecond)
	return b.State()
}

// serve makes a node's store and the given Repair service reachable for the other nodes.
func (b *testCluster) serve(p *testNode, service peerpb.RepairServer, opts ...grpc.ServerOption) {
	srv := grpc.NewServer(append(opts, grpc.WaitForHandlers(true))...)
	p.reader = read.NewReader(p.ID, b.State, p.DB, nil)
	p.reader.ReportKept(p.custodian.Kept)
	p.reader.ReportWatermarks(p.marks.Answer)
	p.reader.Register(srv)
	peerpb.RegisterRepairServer(srv, service)
	p.Serve(srv)
}

// restart simulates a process restart by replacing a node's healer and clearing its in-memory
// record of the writes that other replicas missed.
func (b *testCluster) restart(p *testNode) {
	p.missed.forgetAll()
	cfg := p.healer.cfg
	cfg.Reg = prometheus.NewRegistry()
	p.healer = New(cfg)
}

func (b *testCluster) health() (out []*clusterpb.Health) {
	for _, p := range b.nodes {
		h := &clusterpb.Health{Report: &clusterpb.Report{Node: p.Name, StoreId: b.State().Store(p.Store).GetId(), KeptStores: p.custodian.KeptStores()}, LastContactMs: 10}
		h.Report.Announced = cmp.Or(b.announced[p.Name], b.State().Revision())
		h.Report.UnshippedExpiryMs = b.unshippedExpiry
		for store, minutes := range p.missed.Stores() {
			h.Report.MissedStores = append(h.Report.MissedStores, &clusterpb.MissedStore{Store: b.State().Store(store).GetId(), Minutes: int64(minutes)})
		}
		if b.down[p.Name] {
			h.LastContactMs = 3_600_000
		}
		out = append(out, h)
	}
	return out
}

func (b *testCluster) dial(ctx context.Context, node string) (*grpc.ClientConn, error) {
	if b.down[node] {
		return nil, errors.New("away")
	}
	return b.Dial(ctx, node)
}

// fakeMisses is a test double for quorum.Missed.
type fakeMisses struct {
	mu     sync.Mutex
	number uint64
	of     map[ring.Store]map[int64]bool
	// written is the range of write times passed to the last Add call.
	written ring.Period
}

func (m *fakeMisses) Add(store ring.Store, minutes iter.Seq[int64], written ring.Period) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.number++
	m.written = written
	if m.of[store] == nil {
		m.of[store] = map[int64]bool{}
	}
	for n := range minutes {
		m.of[store][n] = true
	}
}

func (m *fakeMisses) forgetAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	clear(m.of)
}

func (m *fakeMisses) Stores() map[ring.Store]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := map[ring.Store]int{}
	for s, all := range m.of {
		out[s] = len(all)
	}
	return out
}

func (m *fakeMisses) Answer(store ring.Store, filled uint64) *peerpb.MissedResponse {
	m.mu.Lock()
	defer m.mu.Unlock()
	if filled == m.number {
		delete(m.of, store)
	}
	out := &peerpb.MissedResponse{QuietMs: 1000, WrittenFrom: m.written.Begin, WrittenTo: m.written.End}
	for _, n := range slices.Sorted(maps.Keys(m.of[store])) {
		out.Number = m.number
		out.Times = append(out.Times, &peerpb.Interval{MinTime: n * 60_000, MaxTime: (n+1)*60_000 - 1})
	}
	return out
}

// write stores n samples of a series, one per second, on all of its replicas except the nodes in
// without.
func (b *testCluster) write(series int, from time.Time, n int, without ...string) {
	b.t.Helper()
	s := apitest.Series{Labels: labels.FromStrings("__name__", "up", "i", fmt.Sprintf("%03d", series))}
	for i := 1; i <= n; i++ {
		s.Samples = append(s.Samples, apitest.Sample{T: from.UnixMilli() + int64(i)*1000, V: float64(i)})
	}
	replicas := b.Replicas(b.key, s.Labels)
	for _, p := range b.nodes {
		if slices.Contains(replicas, p.Store) && !slices.Contains(without, p.Name) {
			require.NotContains(b.t, p.Append(b.key, s), tsdb.Conflict)
		}
	}
}

// missing records that a node's store missed writes in the given minutes. The "at" argument names
// the node that keeps the record, and "who" names the node that missed the writes.
func (b *testCluster) missing(at, who string, from time.Time, minutes int) {
	var all []int64
	for i := range minutes {
		all = append(all, from.Unix()/60+int64(i))
	}
	for _, p := range b.nodes {
		if p.Name == at {
			p.missed.Add(ring.Store(b.State().Member(who).GetStore()), slices.Values(all), ring.Period{Begin: time.Now().UnixMilli(), End: time.Now().UnixMilli()})
		}
	}
}

// samples returns the number of samples of each series on node p.
func (b *testCluster) samples(p *testNode) map[string]int {
	q, err := p.DB.RepairQuerier(b.key, math.MinInt64, math.MaxInt64)
	require.NoError(b.t, err)
	defer q.Close()
	all := map[string]int{}
	set := storage.NewSeriesSetFromChunkSeriesSet(q.Select(b.t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "", "")))
	for set.Next() {
		it := set.At().Iterator(nil)
		for it.Next() != chunkenc.ValNone {
			all[set.At().Labels().Get("i")]++
		}
		require.NoError(b.t, it.Err())
	}
	require.NoError(b.t, set.Err())
	return all
}

// requireCopies checks that the given number of series exists, each with n samples on exactly three
// nodes.
func (b *testCluster) requireCopies(series, n int) {
	b.t.Helper()
	copies := map[string]int{}
	for _, p := range b.nodes {
		for s, have := range b.samples(p) {
			require.Equal(b.t, n, have, "series %s on %s", s, p.Name)
			copies[s]++
		}
	}
	require.Len(b.t, copies, series)
	for s, c := range copies {
		require.Equal(b.t, 3, c, "copies of series %s", s)
	}
}
