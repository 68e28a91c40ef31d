package repair

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// keep makes a node hold a copy of another node's store, as older releases did when a node was
// removed.
func (b *testCluster) keep(by *testNode, of ring.Store, fetching, gaps []tsdb.Gap, blocks []blockdir.Block) {
	b.t.Helper()
	were := b.State().Store(of).GetCustodians()
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.SetCustodians{Store: uint32(of), Were: were, Custodians: append(slices.Clone(were), uint32(by.Store))})
	since, _ := b.State().Custody(of, by.Store)
	apitest.Adopted{Store: b.State().Store(of).GetId(), Custody: since, Key: b.key, Blocks: blocks, Gaps: gaps, Fetching: fetching}.Write(b.t, by.keptDir)
	require.NoError(b.t, by.custodian.Open(b.t.Context()))
}

// replaceN3 removes n3 as an older release did: n4 joins, and one node keeps a copy of n3's store.
func (b *testCluster) replaceN3(keeper int, gaps ...tsdb.Gap) {
	b.t.Helper()
	b.join("n4")
	n3 := b.nodes[2]
	b.beginRemoval(n3)
	blocks, err := n3.DB.Empty(b.t.Context(), b.key)
	require.NoError(b.t, err)
	b.keep(b.nodes[keeper], n3.Store, nil, gaps, blocks)
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.EmptyStore{Store: uint32(n3.Store)})
	b.drop(n3)
}

// keeps makes a node delete its copies of removed nodes' stores that are no longer needed, and
// reports whether it still has any.
func (b *testCluster) keeps(p *testNode) bool {
	b.t.Helper()
	for range 2 { // only the second Migrate call deletes the blocks
		require.NoError(b.t, p.custodian.Migrate(b.t.Context()))
	}
	return len(b.State().StoresKeptBy(p.Store)) > 0
}

// The only copy of the samples is in a removed node's store, which another node keeps.
func TestAKeptStoreIsBackfilledAndRemoved(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterWithRF(t, 3, 1)
		b.writeMinute(inClosedWindow())
		b.replaceN3(3)
		n4 := b.nodes[2]
		require.True(t, b.keeps(n4), "before the upgrade")
		b.assign()
		require.True(t, b.keeps(n4), "before the copying")
		b.copyEpochs()
		require.False(t, b.keeps(n4))
		b.requireRestored(60)
		left, err := os.ReadDir(n4.keptDir)
		require.NoError(t, err)
		require.Empty(t, left)
	})
}

// n4 has all of n3's blocks but is down. n1 keeps another copy of n3's store, in which the blocks
// are missing.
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
					b.keep(n1, n3.Store, nil, []tsdb.Gap{{Maxt: time.Now().Add(-time.Hour).UnixMilli()}}, nil)
				} else {
					blocks := b.blocks(n3)
					require.NoError(t, os.Truncate(filepath.Join(blocks[0].Dir, "index"), 0))
					b.keep(n1, n3.Store, nil, nil, blocks)
				}
				b.down["n4"] = true
				b.assign()
				for _, p := range b.nodes[:2] {
					if len(p.healer.assigned(b.State())) > 0 {
						require.ErrorIs(t, b.pass(p), errTooFewReplicas)
					}
				}
				n4 := b.nodes[2]
				require.True(t, b.keeps(n4))
				b.down["n4"] = false
				b.copyEpochs()
				require.False(t, b.keeps(n1) || b.keeps(n4))
				b.requireRestored(60)
			})
		})
	}
}

// n4 keeps the only copy of a removed node's store, and is also assigned to copy from it. n4's
// own removal starts before it has copied anything.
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
		b.copyEpochs()
		require.False(t, b.keeps(n4))
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.EmptyStore{Store: uint32(n4.Store)})
		b.copyEpochs()
		b.drop(n4)
		b.requireRestored(60)
	})
}

// n2 rebuilt part of its lost store with an older release, and then n1 and n3 are lost too. That
// part cannot be fetched again, so n2 must not discard it.
func TestAnUnfinishedRebuildIsNotGivenUpIfItIsTheLastCopy(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		blocks, err := b.nodes[0].DB.Empty(t.Context(), b.key)
		require.NoError(t, err)
		lost := b.loseDisk(1, time.Now())
		n2 := b.nodes[1]
		b.keep(n2, ring.Store(lost.GetNumber()), []tsdb.Gap{{Maxt: inClosedWindow().Add(-time.Hour).UnixMilli()}}, nil, blocks)
		b.loseDisk(0, time.Now())
		b.loseDisk(2, time.Now())
		b.assign()
		require.True(t, b.keeps(n2))
		b.repair()
		require.True(t, b.keeps(n2))
		b.acceptLoss()
		require.True(t, b.keeps(n2))
		b.copyEpochs()
		require.False(t, b.keeps(n2))
		b.requireCopies(series, 60)
		b.requireNoProblem()
	})
}

// n1 has lost some of its own samples before the blocks of the departed node n3 are migrated. Two other
// replicas are complete: n2, and the copy of n3's store.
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
				require.NoError(t, n1.DB.Gaps().Declare(from, from.Add(time.Minute)))
				b.replaceN3(keeper)
				for range 3 {
					require.NoError(t, n1.healer.fillGaps(t.Context()))
					clear(n1.healer.gapAttempts)
				}
				require.Len(t, b.samples(n1), series)
				require.Empty(t, n1.DB.Status(b.key).Gaps)
			})
		})
	}
}

// Two of three replicas are in n1's tenant, so its loss may have taken both copies of an acknowledged sample.
func TestALossOfTwoReplicasInOneCustodianMustBeAccepted(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		n1, from := b.nodes[0], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		b.writeMinute(from, "n2")
		b.replaceN3(0)
		require.NoError(t, n1.DB.Gaps().Declare(from, from.Add(time.Minute)))
		b.assign()
		b.repair()
		require.True(t, b.keeps(n1))
		require.Contains(t, health.ReadLimit(b.State(), b.reports(), time.Now().UnixMilli()), "already incomplete")
		b.acceptLoss()
		b.copyEpochs()
		b.repair()
		require.False(t, b.keeps(n1))
		require.Len(t, b.samples(b.nodes[2]), series, "the target has the samples that have survived")
	})
}

// The gap of a departed store must neither count against its custodian's own samples, nor end with their repair.
func TestTheGapsOfAKeptStoreStayApartFromTheCustodians(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		n1, from := b.nodes[0], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		b.writeMinute(from, "n3")
		lacked := tsdb.Gap{Mint: from.UnixMilli(), Maxt: from.Add(time.Minute).UnixMilli()}
		b.replaceN3(0, lacked)
		require.Empty(t, n1.DB.Status(b.key).Gaps)
		require.NoError(t, n1.healer.fillGaps(t.Context()))
		require.Equal(t, []tsdb.Gap{lacked}, n1.custodian.Kept(b.key)[0].Status(n1.DB.Status(b.key)).Gaps)
		b.copyEpochs()
		require.False(t, b.keeps(n1))
		b.requireRestored(60)
	})
}

// n4 has never been a replica of the lost time, so the repair of its own slots proves nothing about n3's samples.
func TestACustodiansLossCountsForTheKeptStoreUntilItIsCopied(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		from := time.Now().Add(-10 * time.Minute).Truncate(time.Minute)
		b.writeMinute(from)
		b.replaceN3(3)
		n4 := b.nodes[2]
		repair := func() {
			clear(n4.healer.gapAttempts)
			for range 3 {
				require.NoError(t, n4.healer.fillGaps(t.Context()))
			}
		}
		require.NoError(t, n4.DB.Gaps().Declare(from, from.Add(time.Minute)))
		repair()
		require.NotEmpty(t, n4.custodian.Kept(b.key)[0].Status(n4.DB.Status(b.key)).Gaps)
		b.copyEpochs()
		repair()
		require.False(t, b.keeps(n4))
		repair()
		require.Empty(t, n4.DB.Status(b.key).Gaps)
		b.requireRestored(60)
	})
}

// n3 left before it had refetched its lost samples, and n4 keeps its blocks. Until the copying
// finishes, query results for that time are incomplete if n1 or n2 stops.
func TestWhatANodeLackedWhenItLeftIsFetchedOrCounts(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		from := time.Now().Add(-10 * time.Minute).Truncate(time.Minute)
		b.writeMinute(from, "n3")
		b.replaceN3(3, tsdb.Gap{Mint: from.UnixMilli(), Maxt: from.Add(time.Minute).UnixMilli(), PowerCut: true})
		require.Zero(t, b.tolerance())
		b.copyEpochs()
		require.False(t, b.keeps(b.nodes[2]))
		b.requireRestored(60)
		require.Equal(t, 1, b.tolerance())
	})
}

// A disk was lost. All windows are copied except the newest, for which n3 does not respond yet.
// Query results for that window are incomplete if n1 or n3 stops.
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
		require.ErrorIs(t, b.pass(b.nodes[1]), errTooFewReplicas)
		require.Zero(t, b.tolerance())
		starts = false
		b.copyEpochs()
		require.Equal(t, 1, b.tolerance())
	})
}

// The data directories of n1 and n2 were restored from backups. Only n3 is certain to have the
// samples written since, so queries for that time are incomplete although all nodes are up.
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
		require.Contains(t, health.ReadLimit(b.State(), b.reports(), time.Now().UnixMilli()), "already incomplete")
	})
}
