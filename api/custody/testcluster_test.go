package custody

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var base = time.Unix(1_790_000_000, 0).UTC()

// testCluster is a cluster of three nodes with real storage and services; n3 leaves.
type testCluster struct {
	*apitest.Cluster
	t      *testing.T
	now    time.Time
	nodes  map[string]*testNode
	silent map[string]bool // nodes that the leader does not hear
	// unheard are silent nodes of which this leader has never heard.
	unheard map[string]bool
	free    int64 // bytes left on the disks of the others
	key     tsdb.Key
	leaver  *Evacuator
	cfg     EvacuatorConfig
	tamper  func(*peerpb.HandRequest) error // sees each message before it is sent
}

type testNode struct {
	*apitest.Node
	dir     string
	adopted *adopted.Stores
	taker   *Custodian
}

func newTestCluster(t *testing.T) *testCluster {
	b := &testCluster{t: t, now: base, nodes: map[string]*testNode{}, silent: map[string]bool{}, unheard: map[string]bool{}, free: 1 << 40}
	b.Cluster = apitest.New(t, func() time.Time { return b.now }, 3)
	b.key = b.AddTenant("acme")
	for _, name := range []string{"n1", "n2", "n3"} {
		b.start(name)
	}
	b.cfg = EvacuatorConfig{
		Node: "n3", Store: b.nodes["n3"].ID, State: b.State, Health: b.health, Propose: b.Propose, Dial: b.Dial,
		Announced: func() uint64 { return b.State().Revision() }, Current: func() bool { return true },
		Data: b.nodes["n3"].DB, Adopted: b.nodes["n3"].adopted, Now: func() time.Time { return b.now },
	}
	b.leaver = NewEvacuator(b.cfg)
	return b
}

// start runs a member with an empty store.
func (b *testCluster) start(name string) *testNode {
	t, dir := b.t, b.t.TempDir()
	p := &testNode{Node: b.Start(name, tsdb.Config{Dir: dir + "/tenants"}), dir: dir}
	b.nodes[name] = p
	p.adopted = adopted.New(adopted.Config{Dir: p.dir + "/adopted", Blocks: tsdb.NewBlockCache(oslimit.New()), Now: func() time.Time { return b.now }})
	require.NoError(t, p.adopted.Open())
	t.Cleanup(func() { require.NoError(t, p.adopted.Close()) })
	p.taker = NewCustodian(p.adopted, CustodianConfig{
		Store: p.ID, State: b.State, Propose: b.Propose,
		Caller: func(context.Context) (string, bool) { return "n3", true },
	})
	srv := grpc.NewServer(grpc.WaitForHandlers(true))
	p.taker.Register(srv)
	p.Serve(srv, grpc.WithStreamInterceptor(b.intercept))
	return p
}

// intercept lets a test see, change and stop what is sent.
func (b *testCluster) intercept(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	s, err := next(ctx, desc, cc, method, opts...)
	return interceptedStream{s, b}, err
}

type interceptedStream struct {
	grpc.ClientStream
	cluster *testCluster
}

func (s interceptedStream) SendMsg(m any) error {
	if req, ok := m.(*peerpb.HandRequest); ok && s.cluster.tamper != nil {
		if err := s.cluster.tamper(req); err != nil {
			return err
		}
	}
	return s.ClientStream.SendMsg(m)
}

func (b *testCluster) health() []*clusterpb.Health {
	var out []*clusterpb.Health
	for _, m := range b.State().Members() {
		h := &clusterpb.Health{Report: &clusterpb.Report{Node: m.GetName(), DiskFreeBytes: b.free}, LastContactMs: 10}
		if m.GetName() == "n2" {
			h.Report.DiskFreeBytes *= 2 // it is the first choice
		}
		if !b.unheard[m.GetName()] {
			h.Report.KeptStores = b.nodes[m.GetName()].taker.KeptStores()
		}
		if b.silent[m.GetName()] {
			h.LastContactMs = 60_000
		}
		out = append(out, h)
	}
	return out
}

// remove begins the removal of n3.
func (b *testCluster) remove() {
	b.t.Helper()
	b.Apply(&clusterpb.BeginRemoval{Name: "n3"})
}

// write stores samples of one series on n3, in order and out of order.
func (b *testCluster) write() map[int64]float64 {
	b.t.Helper()
	want := map[int64]float64{}
	for i, at := range []int64{0, 1000, -60_000, 5_400_000} {
		want[base.UnixMilli()+at] = float64(i)
		b.nodes["n3"].Write(b.key, apitest.Series{Labels: labels.FromStrings("__name__", "m"), Samples: []apitest.Sample{{T: base.UnixMilli() + at, V: float64(i)}}})
	}
	return want
}

// kept are the samples that a node has of n3's store.
func (b *testCluster) kept(node string) map[int64]float64 {
	b.t.Helper()
	q, err := b.nodes[node].adopted.ChunkQuerier(b.nodes["n3"].ID, b.key, math.MinInt64, math.MaxInt64)
	require.NoError(b.t, err)
	defer q.Close()
	return read(b.t, q)
}

func read(t *testing.T, q storage.ChunkQuerier) map[int64]float64 {
	t.Helper()
	out := map[int64]float64{}
	set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
	for set.Next() {
		for it := set.At().Iterator(nil); it.Next(); {
			for c := it.At().Chunk.Iterator(nil); c.Next() != chunkenc.ValNone; {
				at, v := c.At()
				out[at] = v
			}
		}
	}
	require.NoError(t, set.Err())
	return out
}

// fakeBucket is a bucket that has either all blocks or none.
type fakeBucket struct {
	err   error
	safe  bool
	lacks ulid.ULID // an exception to safe
}

func (f *fakeBucket) Ship(context.Context) error         { return f.err }
func (f *fakeBucket) Safe(_ tsdb.Key, id ulid.ULID) bool { return f.safe && id != f.lacks }
