package repair

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// reports are what the leader knows of voters that are all there.
func (b *testCluster) reports() []*clusterpb.Health {
	all := b.health()
	for i, h := range all {
		h.Role, h.Report.Gaps, h.Report.ClusterVersionMax = state.RoleVoter, b.nodes[i].healer.Gaps(), uint32(state.NewestVersion)
	}
	return all
}

// newTestClusterOfCopies has no ring besides one with three copies.
func newTestClusterOfCopies(t *testing.T, n int) *testCluster {
	b := &testCluster{t: t, away: map[string]bool{}}
	b.Cluster = apitest.From(t, statetest.From(t, func() time.Time { return time.Now().Add(-5 * time.Hour) }, state.EmptyState()))
	id := statetest.StoreID("n1")
	b.Apply(&clusterpb.InitCluster{
		Name: "test", Id: strings.Repeat("0a", 16), StoreId: id[:], ReplicationFactor: 3, Slots: 16,
		Member: &clusterpb.Member{Name: "n1", Address: "127.0.0.1:1", KeyHash: fmt.Appendf(nil, "%032s", "n1")},
	})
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

// replaceN3 removes n3, which has no samples. n4 gets its slots, and another node keeps its store.
func (b *testCluster) replaceN3(keeper int, gaps ...tsdb.Interval) adopted.StoreID {
	b.t.Helper()
	b.Join("n4")
	b.start("n4")
	leaves, now := b.State().Store(b.nodes[2].Store), time.Now().UnixMilli()
	b.ApplyAt(now, &clusterpb.RaiseVersion{Version: uint32(state.Healing)}, &clusterpb.BeginRemoval{Name: "n3"})
	b.settle(now)
	b.keep(keeper, leaves)
	id, by := adopted.StoreID(leaves.GetId()), b.nodes[keeper]
	since, _ := b.State().Custody(b.nodes[2].Store, by.Store)
	_, err := by.kept.Seal(id, adopted.Seal{Custody: since, Tenants: []adopted.SealedTenant{{Tenant: b.key.Tenant, Incarnation: b.key.Incarnation, Gaps: gaps}}})
	require.NoError(b.t, err)
	b.ApplyAt(now, &clusterpb.EmptyStore{Store: leaves.GetNumber()}, &clusterpb.RemoveMember{Name: "n3"})
	b.nodes = slices.Delete(b.nodes, 2, 3)
	return id
}

// n1 keeps the blocks of n3, which has left, and loses a part of its own. Two other replicas are whole: n2,
// and what n1 itself keeps.
func TestAStoreThatANodeKeepsCountsForItsOwnGaps(t *testing.T) {
	for keeper, name := range []string{"n1", "n2"} {
		t.Run(name+" keeps it", func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				n1, from := b.nodes[0], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
				for i := range series {
					b.write(i, from, 60, "n1", "n3")
				}
				b.replaceN3(keeper)
				require.NoError(t, n1.DB.Gaps().Declare(from, from.Add(time.Minute)))
				for range 3 {
					require.NoError(t, n1.healer.fillGaps(t.Context()))
					clear(n1.healer.tried)
				}
				require.Len(t, b.samples(n1), series)
				require.Empty(t, n1.DB.Status(b.key).Gaps)
			})
		})
	}
}

// n3 leaves before it has fetched what it had lost, and n4 keeps its blocks. If n1 or n2 stops, answers
// about that time are incomplete.
func TestWhatANodeLackedWhenItLeftIsFetchedOrCounts(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOfCopies(t, 3)
		from := time.Now().Add(-10 * time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n3")
		}
		id := b.replaceN3(3, tsdb.Interval{Mint: from.UnixMilli(), Maxt: from.Add(time.Minute).UnixMilli(), PowerCut: true})
		n4 := b.nodes[2]
		for range 3 {
			for _, p := range b.nodes {
				require.NoError(t, p.healer.fillGaps(t.Context()))
				require.NoError(t, p.rebuilder.round(t.Context()))
			}
		}
		if gaps := n4.kept.Status(id, b.key).Gaps; len(gaps) > 0 {
			require.Zero(t, health.FailureTolerance(b.State(), b.reports(), time.Now().UnixMilli()), "n4 keeps the blocks of n3, which lack %v", gaps)
		}
	})
}

// A disk was lost. Of the newest window n3 does not answer yet, of the others all samples are here again.
// Without n1, or without n3, answers about the newest ones are incomplete.
func TestAWindowThatIsNotRebuiltCountsForTheFailureTolerance(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOfCopies(t, 3)
		for i := range series {
			b.write(i, time.Now().Add(-4*time.Hour), 60)
			b.write(i, time.Now().Add(-10*time.Minute), 60)
		}
		lost := b.loseDisk(1, time.Now())
		n2, id := b.nodes[1], adopted.StoreID(lost.GetId())
		b.keep(1, lost)
		require.Zero(t, health.FailureTolerance(b.State(), b.reports(), time.Now().UnixMilli()))
		newest, starts := time.Now().Add(-10*time.Minute).Truncate(2*time.Hour), true
		b.onDigests(b.nodes[2], func(asked time.Time) error {
			if starts && !asked.Before(newest) {
				return tsdb.ErrNotReady
			}
			return nil
		})
		require.ErrorIs(t, n2.rebuilder.round(t.Context()), errTooFew)
		gaps, tolerance := n2.kept.Status(id, b.key).Gaps, health.FailureTolerance(b.State(), b.reports(), time.Now().UnixMilli())
		require.NotEmpty(t, gaps)
		starts = false
		require.NoError(t, n2.rebuilder.round(t.Context()))
		require.Equal(t, 1, health.FailureTolerance(b.State(), b.reports(), time.Now().UnixMilli()))
		require.Zero(t, tolerance, "n2 lacked %v", gaps)
	})
}

// The directories of n1 and n2 were put back. What came since is sure to be on n3 only: no answer about
// it is complete, although all nodes are there.
func TestTheReadLimitSaysWhatIsIncompleteAlready(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOfCopies(t, 3)
		from := time.Now().Add(-10 * time.Minute)
		for _, p := range b.nodes[:2] {
			require.NoError(t, p.DB.Gaps().Declare(from, time.Now()))
		}
		for _, p := range b.nodes {
			require.NoError(t, p.healer.fillGaps(t.Context()))
		}
		require.Contains(t, health.ReadLimit(b.State(), b.reports(), time.Now().UnixMilli()), "incomplete already")
	})
}
