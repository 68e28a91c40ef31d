package repair

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

func withCopiedEpochs(t *testing.T, nodes int, rf uint32, f func(t *testing.T, b *testCluster)) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterWithRF(t, nodes, rf)
		b.copyEpochs()
		f(t, b)
	})
}

// visible returns, for each series, the highest sample count on any member.
func (b *testCluster) visible() map[string]int {
	all := map[string]int{}
	for _, p := range b.nodes {
		for s, n := range b.samples(p) {
			all[s] = max(all[s], n)
		}
	}
	return all
}

// removeKeeps removes a node and checks that the remaining members still have all series.
func (b *testCluster) removeKeeps(p *testNode) {
	b.t.Helper()
	before := b.visible()
	b.remove(p)
	require.Empty(b.t, b.status().Findings)
	require.Equal(b.t, len(before), len(b.visible()), "series that are left, while status has no finding")
}

// n3 was given slots by changes that a cluster recovery has lost. Queries still find the samples,
// because they read from every member.
func TestARemovalKeepsTheSamplesOfEpochsThatARecoveryHasLost(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterWithRF(t, 3, 1, func(c *clusterpb.InitCluster) { c.ClusterVersion = 5 }) // its recoveries record no epochs
		b.copyEpochs()
		from, n3 := inClosedWindow(), b.nodes[2]
		for i := range series {
			n3.Append(b.key, apitest.Series{
				Labels:  labels.FromStrings("__name__", "up", "i", string(rune('A'+i))),
				Samples: []apitest.Sample{{T: from.UnixMilli(), V: 1}},
			})
		}
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.RecoverCluster{Node: "n1", Known: b.State().Revision(), KnownMs: from.Add(-time.Minute).UnixMilli()})
		b.Apply(&clusterpb.RaiseVersion{Version: state.NewestVersion})
		b.removeKeeps(n3)
	})
}

// The tenant had outgrown its only shard in changes that a cluster recovery has lost.
func TestARemovalKeepsTheSamplesOfShardsThatARecoveryHasLost(t *testing.T) {
	testkit.Long(t)
	t.Run("recovered at version 5", func(t *testing.T) { removeAfterLostShards(t, 5) })
	t.Run("newest version", func(t *testing.T) { removeAfterLostShards(t, state.NewestVersion) })
}

func removeAfterLostShards(t *testing.T, version uint32) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterWithRF(t, 3, 1, func(c *clusterpb.InitCluster) { c.ClusterVersion, c.AutoShards = version, true })
		b.copyEpochs()
		from, other := inClosedWindow(), b.nodes[2]
		if b.Replicas(b.key, labels.EmptyLabels())[0] == other.Store {
			other = b.nodes[1]
		}
		for i := range series {
			other.Append(b.key, apitest.Series{
				Labels:  labels.FromStrings("__name__", "up", "i", string(rune('A'+i))),
				Samples: []apitest.Sample{{T: from.UnixMilli(), V: 1}},
			})
		}
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.RecoverCluster{Node: "n1", Known: b.State().Revision(), KnownMs: from.Add(-time.Minute).UnixMilli()})
		if b.State().IsHeld() {
			b.Apply(&clusterpb.RaiseVersion{Version: state.NewestVersion})
		}
		lost := b.State().Cluster().GetLostHistory()[0]
		for _, s := range lost.GetStores() { // the nodes rejoin
			b.Apply(&clusterpb.ReportFormerState{Recovery: lost.GetBefore(), Store: s.GetNumber(), Revision: lost.GetAfter(), Last: true})
		}
		b.removeKeeps(other)
	})
}

// The clock was a day ahead when the cluster and the tenant were created, and was corrected
// afterwards.
func TestARemovalKeepsSamplesFromBeforeTheRecordedCreation(t *testing.T) {
	withCopiedEpochs(t, 3, 1, func(t *testing.T, b *testCluster) {
		b.writeMinute(time.Now().Add(-29 * time.Hour))
		b.removeKeeps(b.nodes[2])
	})
}

// The leader's clock was ahead when n3 was given its slots.
func TestARemovalKeepsSamplesFromBeforeTheRecordedMove(t *testing.T) {
	withCopiedEpochs(t, 2, 1, func(t *testing.T, b *testCluster) {
		n3 := b.join("n3")
		b.settle(time.Now().Add(12 * time.Hour).UnixMilli())
		b.writeMinute(time.Now())
		time.Sleep(13 * time.Hour)
		b.removeKeeps(n3)
	})
}

func (b *testCluster) empty(p *testNode, inBucket bool) {
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.EmptyStore{Store: uint32(p.Store), InBucket: inBucket})
}

func (b *testCluster) stillNeeded(p *testNode) []string {
	return health.StillNeeded(b.State(), p.Store, b.reports(), time.Now().UnixMilli())
}

// n2 is assigned to copy n3's data, and is removed with --bucket-is-enough before it has copied
// anything.
func TestATargetThatLeavesWithoutABackfillIsReplaced(t *testing.T) {
	withCopiedEpochs(t, 3, 1, func(t *testing.T, b *testCluster) {
		n2, n3 := b.nodes[1], b.nodes[2]
		b.writeMinute(inClosedWindow())
		b.beginRemoval(n3)
		b.empty(n3, true)
		b.assign()
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.BeginRemoval{Name: "n2", BucketIsEnough: true})
		b.settle(time.Now().UnixMilli())
		b.empty(n2, true)
		b.drop(n2)
		b.repair()
		require.Empty(t, b.stillNeeded(n3))
	})
}

// n4 is assigned to copy n3's data. n4's own removal starts before it has copied anything.
func TestARemovalWaitsForATargetThatIsBeingRemoved(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		n3, n4 := b.nodes[2], b.join("n4")
		b.beginRemoval(n3)
		b.empty(n3, false)
		b.assign()
		b.join("n5")
		b.beginRemoval(n4) // n4 cannot reach the bucket, so its removal does not finish
		b.copyEpochs()
		if len(b.stillNeeded(n3)) > 0 {
			return
		}
		b.drop(n3)
		b.requireNoProblem()
		b.requireCopies(series, 60)
	})
}

// A backup of n3 was made file by file during copying, and backfill.json was copied last. The
// restored node reports the time since the backup as incomplete.
func TestATargetRestoredFromARunningCopyClaimsNothing(t *testing.T) {
	withCopiedEpochs(t, 2, 2, func(t *testing.T, b *testCluster) {
		b.writeMinute(time.Now())
		time.Sleep(12 * time.Hour)
		b.join("n3")
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.PutRing{Name: "default", ReplicationFactor: 3})
		b.settle(time.Now().UnixMilli())
		backup, dir := filepath.Join(t.TempDir(), "backup"), b.nodes[2].dir
		b.reopen(2, func() { require.NoError(t, os.CopyFS(backup, os.DirFS(dir))) })
		b.copyEpochs()
		require.Len(t, b.samples(b.nodes[2]), series)
		n3 := b.reopen(2, func() {
			require.NoError(t, os.Rename(filepath.Join(dir, "backfill.json"), filepath.Join(backup, "backfill.json")))
			require.NoError(t, os.RemoveAll(dir))
			require.NoError(t, os.Rename(backup, dir))
		})
		require.NoError(t, n3.healer.cfg.Watermarks.Reset(time.Now().Add(-time.Minute)))
		require.NoError(t, n3.DB.Gaps().Declare(time.Now().Add(-time.Minute), time.Now()))
		b.repair()
		require.Empty(t, b.status().Findings)
		require.Len(t, b.samples(n3), series, "series of a target that counts")
	})
}
