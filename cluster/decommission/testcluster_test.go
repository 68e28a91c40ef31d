package decommission

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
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
	dir       string
	custodian *Custodian
}

func newTestCluster(t *testing.T) *testCluster { return newTestClusterIn(t, t.TempDir()) }

// newTestClusterIn starts the nodes with their data directories in dir.
func newTestClusterIn(t *testing.T, dir string) *testCluster {
	return startTestCluster(t, statetest.New(t, func() time.Time { return base }, nil), dir)
}

// startTestCluster adds n2 and n3 to a control state, and starts the nodes.
func startTestCluster(t *testing.T, control *statetest.Cluster, dir string) *testCluster {
	b := &testCluster{Cluster: apitest.From(t, control), t: t, now: base, nodes: map[string]*testNode{}}
	b.Join("n2")
	b.Join("n3")
	b.key = b.AddTenant("acme")
	for _, name := range []string{"n1", "n2", "n3"} {
		b.start(name, filepath.Join(dir, name))
	}
	b.cfg = EvacuatorConfig{
		Node: "n3", Store: b.nodes["n3"].ID, State: b.State, Propose: b.Propose,
		Announced: func() uint64 { return b.State().Revision() }, Current: func() bool { return true },
		Data: b.nodes["n3"].DB, Now: func() time.Time { return b.now },
	}
	b.leaver = NewEvacuator(b.cfg)
	return b
}

// start runs a member whose custodian is not open yet.
func (b *testCluster) start(name, dir string) *testNode {
	p := &testNode{Node: b.Start(name, tsdb.Config{Dir: dir + "/tenants"}), dir: dir}
	b.nodes[name] = p
	p.custodian = NewCustodian(CustodianConfig{
		Dir: dir + "/adopted", Store: p.ID, Data: p.DB, State: b.State, Propose: b.Propose,
		Health: b.health, Now: func() time.Time { return b.now }, Current: func() bool { return true },
	})
	return p
}

func (b *testCluster) health() (out []*clusterpb.Health) {
	for _, m := range b.State().Members() {
		out = append(out, &clusterpb.Health{Report: &clusterpb.Report{Node: m.GetName(), KeptStores: b.nodes[m.GetName()].custodian.KeptStores()}, LastContactMs: 10})
	}
	return out
}

// handOver starts a node's removal and hands its blocks to another node, as an older release did. It returns the
// blocks' directories on that node.
func (b *testCluster) handOver(from, to *testNode) (dirs []string) {
	b.t.Helper()
	b.write(from)
	blocks, err := from.DB.Empty(b.t.Context(), b.key)
	require.NoError(b.t, err)
	dir := apitest.Adopted{Store: from.ID[:], Custody: b.assignCustody(from, to), Key: b.key, Blocks: blocks}.Write(b.t, to.dir+"/adopted")
	for _, block := range blocks {
		dirs = append(dirs, filepath.Join(dir, b.key.String(), block.ULID.String()))
	}
	require.Greater(b.t, len(dirs), 1)
	return dirs
}

// assignCustody starts a node's removal with another node as its custodian, and returns the custody's revision.
func (b *testCluster) assignCustody(from, to *testNode) uint64 {
	b.Apply(&clusterpb.BeginRemoval{Name: from.Name}, &clusterpb.SetCustodians{Store: uint32(from.Store), Custodians: []uint32{uint32(to.Store)}})
	since, _ := b.State().Custody(from.Store, to.Store)
	return since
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
	err  error
	safe bool
}

func (f *fakeBucket) Ship(context.Context) error           { return f.err }
func (f *fakeBucket) HasCopy(_ tsdb.Key, _ ulid.ULID) bool { return f.safe }
