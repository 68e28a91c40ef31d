package repair

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// reports returns the health reports that the leader would have if all nodes were reachable voters.
func (b *testCluster) reports() []*clusterpb.Health {
	all := b.health()
	for i, h := range all {
		h.Role, h.Report.Gaps, h.Report.ClusterVersionMax = state.RoleVoter, b.nodes[i].healer.Gaps(), uint32(state.NewestVersion)
		h.Report.Watermarks = b.nodes[i].copier.Watermarks()
	}
	return all
}

// newTestClusterOfCopies returns a cluster whose only ring has replication factor 3.
func newTestClusterOfCopies(t *testing.T, n int) *testCluster { return newTestClusterWithRF(t, n, 3) }

func newTestClusterWithRF(t *testing.T, n int, rf uint32, change ...func(*clusterpb.InitCluster)) *testCluster {
	b := &testCluster{t: t, down: map[string]bool{}}
	b.Cluster = apitest.From(t, statetest.From(t, func() time.Time { return time.Now().Add(-5 * time.Hour) }, state.EmptyState()))
	id := statetest.StoreID("n1")
	cmd := &clusterpb.InitCluster{
		Name: "test", Id: strings.Repeat("0a", 16), StoreId: id[:], ReplicationFactor: rf, Slots: 16, ClusterVersion: state.NewestVersion,
		Member: &clusterpb.Member{Name: "n1", Address: "127.0.0.1:1", KeyHash: fmt.Appendf(nil, "%032s", "n1")},
	}
	for _, f := range change {
		f(cmd)
	}
	b.Apply(cmd)
	b.key = b.AddTenant("acme")
	for i := 2; i <= n; i++ {
		b.Join(fmt.Sprintf("n%d", i))
	}
	b.settle(time.Now().Add(-5 * time.Hour).UnixMilli())
	for i := 1; i <= n; i++ {
		b.start(fmt.Sprintf("n%d", i))
	}
	return b
}

// loseDisk gives a node an empty disk and moves its slots to the new store. It returns the lost
// store.
func (b *testCluster) loseDisk(i int, at time.Time) *clusterpb.Store {
	b.t.Helper()
	name, now := b.nodes[i].Name, at.UnixMilli()
	lost, id := b.nodes[i].Store, statetest.StoreID(name+" again")
	b.ApplyAt(now,
		&clusterpb.CreateToken{Token: &clusterpb.Token{Id: "again-" + name, Role: clusterpb.TokenRole_ROLE_NODE, Hash: fmt.Appendf(nil, "%032s", name), ExpiresMs: now + 1000}},
		&clusterpb.AddMember{Member: &clusterpb.Member{Name: name, Address: "127.0.0.1:1", KeyHash: fmt.Appendf(nil, "%032s", "again"+name)}, StoreId: id[:], TokenId: "again-" + name, Replace: true},
		&clusterpb.ActivateMember{Name: name})
	b.settle(now)
	b.start(name)
	last := len(b.nodes) - 1
	b.nodes[i], b.nodes = b.nodes[last], b.nodes[:last]
	return b.State().Store(lost)
}

// settle moves all slots to their planned replicas and closes the ended epochs.
func (b *testCluster) settle(now int64) {
	b.t.Helper()
	for {
		st := b.State()
		r, may := st.RingByID(st.TenantWithData(b.key.Tenant).GetRoute().GetRing()), map[ring.Store]bool{}
		for _, m := range st.Members() {
			may[ring.Store(m.GetStore())] = true
		}
		closing := &clusterpb.CloseEpochs{Ring: r.Spec.GetId()}
		for _, e := range r.Table.Open() {
			closing.Epochs = append(closing.Epochs, &clusterpb.EpochKey{Slot: uint32(e.Slot), To: e.To})
		}
		if len(closing.Epochs) > 0 {
			b.ApplyAt(now, closing)
			continue
		}
		steps := state.NextMoveSteps(st, r, state.PlanSlots(r, st.Eligible(r)), may)
		if len(steps) == 0 {
			return
		}
		b.ApplyAt(now, state.MoveCommand(r, steps).GetMoveSlots())
	}
}

// assign chooses the stores that must copy each under-replicated epoch, as the leader does.
func (b *testCluster) assign() {
	b.t.Helper()
	now := time.Now().UnixMilli()
	for _, r := range b.State().AllRings() {
		if c := coverage.NewPlanner(b.State(), now).Assign(r); c != nil {
			b.ApplyAt(now, c)
		}
	}
}

// pass runs one copy pass on a node.
func (b *testCluster) pass(p *testNode) error {
	return p.copier.pass(b.t.Context(), b.State(), p.healer.assigned(b.State()))
}

// copyEpochs assigns the under-replicated epochs to stores and checks that each of these stores
// finishes copying them.
func (b *testCluster) copyEpochs() {
	b.t.Helper()
	b.assign()
	for _, p := range b.nodes {
		require.NoError(b.t, b.pass(p), p.Name)
		require.Nil(b.t, p.copier.Progress(), p.Name)
	}
}

// repair assigns the under-replicated epochs to targets and makes all nodes fetch as many missing
// samples as they can.
func (b *testCluster) repair() {
	b.t.Helper()
	b.assign()
	for range 2 {
		for _, p := range b.nodes {
			clear(p.healer.gapAttempts)
			require.NoError(b.t, p.healer.fillGaps(b.t.Context()))
			if err := b.pass(p); err != nil {
				require.ErrorIs(b.t, err, errTooFewReplicas)
			}
		}
	}
}

// beginRemoval starts a node's removal and moves its slots to other nodes.
func (b *testCluster) beginRemoval(p *testNode) {
	b.t.Helper()
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.BeginRemoval{Name: p.Name})
	b.settle(time.Now().UnixMilli())
}

// remove runs all steps of a node's removal.
func (b *testCluster) remove(p *testNode) {
	b.t.Helper()
	b.assign()
	b.beginRemoval(p)
	b.endRemoval(p)
}

func (b *testCluster) endRemoval(p *testNode) {
	b.t.Helper()
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.EmptyStore{Store: uint32(p.Store)})
	require.NotEmpty(b.t, health.StillNeeded(b.State(), p.Store, b.reports(), time.Now().UnixMilli()))
	b.copyEpochs()
	require.Empty(b.t, health.StillNeeded(b.State(), p.Store, b.reports(), time.Now().UnixMilli()))
	b.drop(p)
}

// drop removes a node from the cluster's membership, after its slots and samples have moved to other
// nodes.
func (b *testCluster) drop(p *testNode) {
	b.t.Helper()
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.RemoveMember{Name: p.Name})
	b.nodes = slices.DeleteFunc(b.nodes, func(other *testNode) bool { return other == p })
}

// join adds a node without slots.
func (b *testCluster) join(name string) *testNode {
	b.Join(name)
	b.start(name)
	return b.nodes[len(b.nodes)-1]
}

func (b *testCluster) status() *health.Coverage {
	return health.CoverageOf(b.State(), b.reports(), time.Now().UnixMilli())
}

func (b *testCluster) tolerance() int {
	return health.FailureTolerance(b.State(), b.reports(), time.Now().UnixMilli())
}

func (b *testCluster) acceptLoss() {
	b.t.Helper()
	losses := b.status().Losses()
	require.NotEmpty(b.t, losses)
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.AcceptLoss{Losses: losses})
}

func (b *testCluster) requireNoProblem() {
	b.t.Helper()
	for _, f := range b.status().Findings {
		require.False(b.t, f.IsProblem(), f.String())
	}
}

// requireRestored checks that the status has no findings, and that each series has n samples on at
// least as many nodes as the replication factor. A move in several steps may leave extra copies.
func (b *testCluster) requireRestored(n int) {
	b.t.Helper()
	copies, rf := map[string]int{}, b.State().RingByID(b.State().Tenant(b.key.Tenant).GetRoute().GetRing()).RF()
	for _, p := range b.nodes {
		for s, have := range b.samples(p) {
			if have == n {
				copies[s]++
			}
		}
	}
	require.Len(b.t, copies, series)
	require.GreaterOrEqual(b.t, slices.Min(slices.Collect(maps.Values(copies))), rf, "copies by series: %v", copies)
	for _, f := range b.status().Findings {
		require.Fail(b.t, f.String())
	}
}

// writeMinute writes 60 samples of each series.
func (b *testCluster) writeMinute(from time.Time, without ...string) {
	b.t.Helper()
	for i := range series {
		b.write(i, from, 60, without...)
	}
}

func (b *testCluster) blocks(p *testNode) []blockdir.Block {
	b.t.Helper()
	blocks, err := tsdb.BlocksIn(p.DB.Path(b.key))
	require.NoError(b.t, err)
	return blocks
}

// damage corrupts all blocks of a node and makes the node detect the damage.
func (b *testCluster) damage(p *testNode) {
	b.t.Helper()
	require.NotEmpty(b.t, b.blocks(p))
	for _, block := range b.blocks(p) {
		require.NoError(b.t, os.Truncate(filepath.Join(block.Dir, "chunks", "000001"), 10))
		require.ErrorIs(b.t, p.DB.CheckBlock(b.t.Context(), b.key, block.ULID), blockdir.ErrDamaged)
	}
}

// onCopies runs a test in a synctest bubble, with three nodes and replication factor 3.
func onCopies(t *testing.T, f func(t *testing.T, b *testCluster)) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) { f(t, newTestClusterOfCopies(t, 3)) })
}
