package decommission

import (
	"context"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var base = time.Unix(1_790_000_000, 0).UTC()

// testCluster is a cluster of three nodes with real storage and services, from which n3 is removed.
type testCluster struct {
	*apitest.Cluster
	t      *testing.T
	now    time.Time
	nodes  map[string]*testNode
	key    tsdb.Key
	leaver *Evacuator
	cfg    EvacuatorConfig
}

type testNode struct {
	*apitest.Node
	dir     string
	adopted *adopted.Stores
	taker   *Custodian
}

func newTestCluster(t *testing.T) *testCluster {
	b := &testCluster{t: t, now: base, nodes: map[string]*testNode{}}
	b.Cluster = apitest.New(t, func() time.Time { return b.now }, 3)
	b.key = b.AddTenant("acme")
	for _, name := range []string{"n1", "n2", "n3"} {
		b.start(name)
	}
	b.cfg = EvacuatorConfig{
		Node: "n3", Store: b.nodes["n3"].ID, State: b.State, Propose: b.Propose,
		Announced: func() uint64 { return b.State().Revision() }, Current: func() bool { return true },
		Data: b.nodes["n3"].DB, Adopted: b.nodes["n3"].adopted, Now: func() time.Time { return b.now },
	}
	b.leaver = NewEvacuator(b.cfg)
	return b
}

// start runs a member with an empty store.
// adoptedUploads makes a node upload its adopted blocks once the cluster has a bucket, and keep them.
type adoptedUploads struct{ *testCluster }

func (a adoptedUploads) MustShip(adopted.StoreID, tsdb.Key) bool { return a.cfg.Bucket != nil }

func (a adoptedUploads) MustKeep(adopted.StoreID, tsdb.Key, ulid.ULID) bool {
	return a.cfg.Bucket != nil
}

func (b *testCluster) start(name string) *testNode {
	t, dir := b.t, b.t.TempDir()
	p := &testNode{Node: b.Start(name, tsdb.Config{Dir: dir + "/tenants"}), dir: dir}
	b.nodes[name] = p
	p.adopted = adopted.New(adopted.Config{
		Dir: p.dir + "/adopted", Blocks: tsdb.NewBlockCache(oslimit.New()), Now: func() time.Time { return b.now },
		Bucket: adoptedUploads{b},
	})
	require.NoError(t, p.adopted.Open())
	t.Cleanup(func() { require.NoError(t, p.adopted.Close()) })
	p.taker = NewCustodian(p.adopted, CustodianConfig{
		Store: p.ID, State: b.State, Propose: b.Propose,
		Health: b.health, Now: func() time.Time { return b.now },
	})
	srv := grpc.NewServer(grpc.WaitForHandlers(true))
	p.taker.Register(srv)
	p.Serve(srv)
	return p
}

func (b *testCluster) health() (out []*clusterpb.Health) {
	for _, m := range b.State().Members() {
		out = append(out, &clusterpb.Health{Report: &clusterpb.Report{Node: m.GetName(), KeptStores: b.nodes[m.GetName()].taker.KeptStores()}, LastContactMs: 10})
	}
	return out
}

// handOver starts a node's removal and hands its blocks to another node to keep, as an older
// release did.
func (b *testCluster) handOver(from, to *testNode) []blockdir.Block {
	b.t.Helper()
	b.write(from)
	blocks, err := from.DB.Empty(b.t.Context(), b.key)
	require.NoError(b.t, err)
	b.Apply(&clusterpb.BeginRemoval{Name: from.Name}, &clusterpb.SetCustodians{Store: uint32(from.Store), Custodians: []uint32{uint32(to.Store)}})
	since, _ := b.State().Custody(from.Store, to.Store)
	apitest.WriteAdopted(b.t, to.dir+"/adopted", from.ID, adopted.Seal{
		Custody: since, Tenants: []adopted.SealedTenant{{Tenant: b.key.Tenant, Incarnation: b.key.Incarnation}},
	}, blocks...)
	require.NoError(b.t, to.adopted.Open())
	return blocks
}

// remove starts the removal of n3.
func (b *testCluster) remove() {
	b.t.Helper()
	b.Apply(&clusterpb.BeginRemoval{Name: "n3"})
}

// write stores four samples of one series, one of them out of order.
func (b *testCluster) write(p *testNode) {
	b.t.Helper()
	for i, at := range []int64{0, 1000, -60_000, 5_400_000} {
		p.Write(b.key, apitest.Series{Labels: labels.FromStrings("__name__", "m"), Samples: []apitest.Sample{{T: base.UnixMilli() + at, V: float64(i)}}})
	}
}

// fakeBucket is a bucket that has either all blocks or none.
type fakeBucket struct {
	err   error
	safe  bool
	lacks ulid.ULID // block that is reported as missing even if the bucket has all others
}

func (f *fakeBucket) Ship(context.Context) error            { return f.err }
func (f *fakeBucket) HasCopy(_ tsdb.Key, id ulid.ULID) bool { return f.safe && id != f.lacks }
