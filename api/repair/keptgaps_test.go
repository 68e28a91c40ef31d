package repair

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// keep makes a node the custodian of a store, as an older release did.
func (b *testCluster) keep(by *testNode, of ring.Store, fetching, gaps []tsdb.Interval, blocks []blockdir.Block) {
	b.t.Helper()
	were := b.State().Store(of).GetCustodians()
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.SetCustodians{Store: uint32(of), Were: were, Custodians: append(slices.Clone(were), uint32(by.Store))})
	since, _ := b.State().Custody(of, by.Store)
	apitest.WriteAdopted(b.t, by.keptDir, adopted.StoreID(b.State().Store(of).GetId()), adopted.Seal{
		Custody: since, Fetching: fetching, Tenants: []adopted.SealedTenant{{Tenant: b.key.Tenant, Incarnation: b.key.Incarnation, Gaps: gaps}},
	}, blocks...)
	require.NoError(b.t, by.kept.Open())
}

// replaceN3 removes n3 as an older release did. n4 joins, and a node keeps the store of n3.
func (b *testCluster) replaceN3(keeper int, gaps ...tsdb.Interval) {
	b.t.Helper()
	b.join("n4")
	n3 := b.nodes[2]
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.RaiseVersion{Version: uint32(state.Healing)})
	b.beginRemoval(n3)
	blocks, err := n3.DB.Empty(b.t.Context(), b.key)
	require.NoError(b.t, err)
	b.keep(b.nodes[keeper], n3.Store, nil, gaps, blocks)
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.EmptyStore{Store: uint32(n3.Store)})
	b.drop(n3)
}

// keeps lets a node review its custodies, and reports whether it still has one.
func (b *testCluster) keeps(p *testNode) bool {
	b.t.Helper()
	for range 2 { // the second round removes the blocks
		require.NoError(b.t, p.custodian.RemoveExpired(b.t.Context()))
	}
	return len(b.State().StoresKeptBy(p.Store)) > 0
}

// The kept store is the only copy.
func TestAKeptStoreIsBackfilledUploadedAndRemoved(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterWithRF(t, 3, 1)
		b.writeMinute(inClosedWindow())
		b.replaceN3(3)
		n4 := b.nodes[2]
		n4.unshipped = true
		require.True(t, b.keeps(n4), "before the upgrade")
		b.assign()
		require.True(t, b.keeps(n4), "before the backfill")
		b.backfill()
		require.False(t, b.keeps(n4))
		b.requireRestored(60)
		require.Len(t, n4.kept.FoldersToShip(), 1)
		n4.unshipped = false
		require.False(t, b.keeps(n4))
		left, err := os.ReadDir(n4.keptDir)
		require.NoError(t, err)
		require.Empty(t, left)
	})
}

// n4 has all blocks of n3 and is away. n1 has another copy, which lacks them.
func TestAnIncompleteKeptCopyDoesNotReplaceTheWhole(t *testing.T) {
	for _, cause := range []string{"spare", "damaged"} {
		t.Run(cause, func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestClusterWithRF(t, 3, 1)
				b.writeMinute(inClosedWindow())
				n1, n3 := b.nodes[0], b.nodes[2]
				b.replaceN3(3)
				if cause == "spare" {
					b.keep(n1, n3.Store, nil, []tsdb.Interval{{Maxt: time.Now().Add(-time.Hour).UnixMilli()}}, nil)
				} else { // n1 notices the damage only when it reads the block
					b.keep(n1, n3.Store, nil, nil, b.blocks(n3))
					require.NoError(t, os.Truncate(filepath.Join(n1.kept.Blocks(n3.ID, b.key)[0].Dir, "index"), 0))
				}
				b.away["n4"] = true
				b.assign()
				for _, p := range b.nodes[:2] {
					if len(p.healer.assigned(b.State())) > 0 {
						require.ErrorIs(t, b.pass(p), errTooFew)
					}
				}
				n4 := b.nodes[2]
				require.True(t, b.keeps(n4))
				b.away["n4"] = false
				b.backfill()
				require.False(t, b.keeps(n1) || b.keeps(n4))
				b.requireRestored(60)
			})
		})
	}
}

// n4 keeps the only copy and is its target. Its removal begins before it has copied anything.
func TestACustodianThatIsATargetCanBeRemoved(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterWithRF(t, 3, 1)
		b.writeMinute(inClosedWindow())
		b.replaceN3(3)
		n4 := b.nodes[2]
		b.assign()
		require.NotEmpty(t, n4.healer.assigned(b.State()))
		b.beginRemoval(n4)
		require.True(t, b.keeps(n4))
		b.backfill()
		require.False(t, b.keeps(n4))
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.EmptyStore{Store: uint32(n4.Store)})
		b.backfill()
		b.drop(n4)
		b.requireRestored(60)
	})
}

// n2 has rebuilt a part of its lost store with an older release, and then n1 and n3 are lost too. Nobody
// can fetch that part again, so n2 must not give it up.
func TestAnUnfinishedRebuildIsNotGivenUpIfItIsTheLastCopy(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		blocks, err := b.nodes[0].DB.Empty(t.Context(), b.key)
		require.NoError(t, err)
		lost := b.loseDisk(1, time.Now())
		n2 := b.nodes[1]
		b.keep(n2, ring.Store(lost.GetNumber()), []tsdb.Interval{{Maxt: inClosedWindow().Add(-time.Hour).UnixMilli()}}, nil, blocks)
		b.loseDisk(0, time.Now())
		b.loseDisk(2, time.Now())
		b.assign()
		require.True(t, b.keeps(n2))
		b.repair()
		require.True(t, b.keeps(n2))
		b.acceptLoss()
		require.True(t, b.keeps(n2))
		b.backfill()
		require.False(t, b.keeps(n2))
		b.requireCopies(series, 60)
		b.requireNoProblem()
	})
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

// n3 left before it had fetched what it had lost, and n4 keeps its blocks. Until the backfill, answers about
// that time are incomplete if n1 or n2 stops.
func TestWhatANodeLackedWhenItLeftIsFetchedOrCounts(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		from := time.Now().Add(-10 * time.Minute).Truncate(time.Minute)
		b.writeMinute(from, "n3")
		b.replaceN3(3, tsdb.Interval{Mint: from.UnixMilli(), Maxt: from.Add(time.Minute).UnixMilli(), PowerCut: true})
		require.Zero(t, b.tolerance())
		b.backfill()
		require.False(t, b.keeps(b.nodes[2]))
		b.requireRestored(60)
		require.Equal(t, 1, b.tolerance())
	})
}

// A disk was lost. Of the newest window n3 does not answer yet, of the others all samples are here again.
// Without n1, or without n3, answers about the newest ones are incomplete.
func TestAWindowThatIsNotBackfilledCountsForTheFailureTolerance(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(time.Now().Add(-4 * time.Hour))
		b.writeMinute(time.Now().Add(-10 * time.Minute))
		b.loseDisk(1, time.Now())
		b.assign()
		require.Zero(t, b.tolerance())
		newest, starts := time.Now().Add(-10*time.Minute).Truncate(2*time.Hour), true
		b.onDigests(b.nodes[2], func(asked time.Time) error {
			if starts && !asked.Before(newest) {
				return tsdb.ErrNotReady
			}
			return nil
		})
		require.ErrorIs(t, b.pass(b.nodes[1]), errTooFew)
		require.Zero(t, b.tolerance())
		starts = false
		b.backfill()
		require.Equal(t, 1, b.tolerance())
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
