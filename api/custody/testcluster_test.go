package custody

import (
	"context"
	"math"
	"net"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var base = time.Unix(1_790_000_000, 0).UTC()

// testCluster is a cluster of three nodes with real storage and services; n3 leaves.
type testCluster struct {
	*statetest.Cluster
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
	id      [16]byte
	dir     string
	db      *tsdb.DB
	adopted *adopted.Stores
	taker   *Custodian
	conn    *grpc.ClientConn
}

func newTestCluster(t *testing.T) *testCluster {
	b := &testCluster{t: t, now: base, nodes: map[string]*testNode{}, silent: map[string]bool{}, unheard: map[string]bool{}, free: 1 << 40}
	b.Cluster = statetest.New(t, func() time.Time { return b.now }, nil)
	b.Join("n2")
	b.Join("n3")
	b.key = tsdb.Key{Tenant: "acme", Incarnation: b.PutTenant("acme")}
	for _, name := range []string{"n1", "n2", "n3"} {
		p := &testNode{id: statetest.StoreID(name), dir: t.TempDir()}
		b.nodes[name] = p
		p.open(b)
	}
	b.cfg = EvacuatorConfig{
		Node: "n3", Store: b.nodes["n3"].id, State: b.State, Health: b.health, Propose: b.Propose, Dial: b.dial,
		Announced: func() uint64 { return b.State().Revision() }, Current: func() bool { return true },
		Data: b.nodes["n3"].db, Adopted: b.nodes["n3"].adopted, Now: func() time.Time { return b.now },
	}
	b.leaver = NewEvacuator(b.cfg)
	return b
}

func (p *testNode) open(b *testCluster) {
	t := b.t
	p.db = tsdb.New(tsdb.Config{Dir: p.dir + "/tenants", MinFree: -1})
	require.NoError(t, p.db.Open(t.Context()))
	p.db.SetTenants([]tsdb.Settings{{Key: b.key}}, nil)
	t.Cleanup(func() { require.NoError(t, p.db.Close()) })
	p.adopted = adopted.New(adopted.Config{Dir: p.dir + "/adopted", Blocks: tsdb.NewBlockCache(oslimit.New()), Now: func() time.Time { return b.now }})
	require.NoError(t, p.adopted.Open())
	t.Cleanup(func() { require.NoError(t, p.adopted.Close()) })
	p.taker = NewCustodian(p.adopted, CustodianConfig{
		Store: p.id, State: b.State, Propose: b.Propose,
		Caller: func(context.Context) (string, bool) { return "n3", true },
	})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	srv := grpc.NewServer(grpc.WaitForHandlers(true))
	p.taker.Register(srv)
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(srv.Stop)
	p.conn, err = grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStreamInterceptor(b.intercept))
	require.NoError(t, err)
	t.Cleanup(func() { p.conn.Close() })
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

func (b *testCluster) dial(_ context.Context, node string) (*grpc.ClientConn, error) {
	return b.nodes[node].conn, nil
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
		out := make([]tsdb.Outcome, 1)
		_, _, err := b.nodes["n3"].db.Append(b.t.Context(), b.key, &oneSample{t: base.UnixMilli() + at, v: float64(i)}, false, false, out)
		require.NoError(b.t, err)
		require.Equal(b.t, tsdb.Stored, out[0])
	}
	return want
}

// oneSample is a tsdb.Share of one sample of {__name__="m"}.
type oneSample struct {
	t    int64
	v    float64
	at   int
	read bool
}

var frame = []byte("\x08__name__\x01m")

func (s *oneSample) Reset()         { s.at, s.read = 0, false }
func (s *oneSample) Next() bool     { s.at++; s.read = false; return s.at == 1 }
func (s *oneSample) Labels() []byte { return frame }
func (s *oneSample) Hash() uint64   { return xxhash.Sum64(frame) }
func (s *oneSample) Start() int64   { return 0 }
func (s *oneSample) Sample() (int64, float64, bool) {
	if s.read {
		return 0, 0, false
	}
	s.read = true
	return s.t, s.v, true
}

func (*oneSample) Histogram() (int64, *histogram.Histogram, *histogram.FloatHistogram, bool) {
	return 0, nil, nil, false
}

// kept are the samples that a node has of n3's store.
func (b *testCluster) kept(node string) map[int64]float64 {
	b.t.Helper()
	q, err := b.nodes[node].adopted.ChunkQuerier(b.nodes["n3"].id, b.key, math.MinInt64, math.MaxInt64)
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
	err  error
	safe bool
}

func (f *fakeBucket) Ship(context.Context) error        { return f.err }
func (f *fakeBucket) Safe(_ tsdb.Key, _ ulid.ULID) bool { return f.safe }
