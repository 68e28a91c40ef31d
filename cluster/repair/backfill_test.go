package repair

import (
	"context"
	"os"
	"testing"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

func TestALostStoreIsBackfilled(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		from := time.Now().Add(-4 * time.Hour).Truncate(time.Minute)
		b.writeMinute(from)
		b.writeMinute(from.Add(3 * time.Hour))
		b.writeMinute(from.Add(3*time.Hour + 30*time.Minute))
		require.NoError(t, b.nodes[2].DB.Cut(t.Context(), b.key))
		for _, i := range []int{1, 2} { // the store that copied first serves as a source when the next node loses its disk
			b.loseDisk(i, time.Now())
			b.copyEpochs()
			b.requireRestored(180)
		}
	})
}

// One replica missed the samples, and no coordinator recorded the miss. Then each node loses its
// disk in turn.
func TestASampleOnTwoReplicasSurvivesTheLossOfOne(t *testing.T) {
	for _, missed := range []string{"n1", "n3"} {
		t.Run(missed, func(t *testing.T) {
			onCopies(t, func(t *testing.T, b *testCluster) {
				b.writeMinute(inClosedWindow(), missed)
				for _, i := range []int{1, 2, 0} {
					b.loseDisk(i, time.Now())
					require.Zero(t, b.tolerance())
					b.copyEpochs()
					require.Len(t, b.samples(b.nodes[i]), series)
					require.Equal(t, 1, b.tolerance())
				}
				b.requireRestored(60)
			})
		})
	}
}

// While another replica is down, the new store copies the samples of the reachable replica but
// does not count as a complete copy yet.
func TestATargetDoesNotCountUntilEnoughSourcesAreHeard(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		b.loseDisk(1, time.Now())
		b.assign()
		n2 := b.nodes[1]
		b.down["n3"] = true
		n2.copier.round(t.Context())
		require.Len(t, b.samples(n2), series)
		require.Contains(t, n2.copier.Progress().GetHeldUpBy(), "too few replicas responded")
		require.NotEmpty(t, b.status().Of(health.Unavailable))
		b.down["n3"] = false
		n2.copier.round(t.Context()) // the copying retries without backoff because n3 is reachable again
		require.Nil(t, n2.copier.Progress())
		b.down["n3"] = true
		require.Empty(t, b.status().Of(health.Unavailable))
	})
}

// An append is still in flight on n3 when the epoch is closed, and completes later. The lost store
// had also acknowledged it.
func TestASourceThatHasNotAnnouncedTheEndOfAnEpochDoesNotCount(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		b.announced = map[string]uint64{"n3": b.State().Revision()}
		b.loseDisk(1, time.Now())
		b.assign()
		require.ErrorIs(t, b.pass(b.nodes[1]), errNotAnnounced)
		require.Zero(t, b.tolerance())
		b.writeMinute(inClosedWindow().Add(time.Minute), "n1", "n2")
		b.announced = nil
		b.copyEpochs()
		require.Equal(t, b.samples(b.nodes[2]), b.samples(b.nodes[1]))
	})
}

// No node replaces n3, so the remaining replicas copy from each other.
func TestAReplicaThatIsATargetWaitsForItsOwnAppends(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow(), "n1")
		b.announced = map[string]uint64{"n1": b.State().Revision()}
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.RemoveMember{Name: "n3", Force: true})
		b.nodes = b.nodes[:2]
		b.settle(time.Now().UnixMilli())
		b.assign()
		require.ErrorIs(t, b.pass(b.nodes[0]), errTooFewReplicas)
		b.announced = nil
		b.copyEpochs()
		require.Len(t, b.samples(b.nodes[0]), series)
		require.EqualValues(t, series*60, b.storedSamples(b.nodes[0]))
		require.Zero(t, b.storedSamples(b.nodes[1]), "n2 lacked nothing")
	})
}

// Two of three stores are lost, so it is unknown whether the third has all samples.
func TestTargetsSalvageAnAcceptedLoss(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		b.loseDisk(1, time.Now())
		b.loseDisk(2, time.Now())
		b.repair()
		b.requireCopies(series, 60)
		lost := b.status().Of(health.Lost)
		require.Len(t, lost, 1)
		require.Less(t, lost[0].Period.Begin, inClosedWindow().UnixMilli())
		require.Greater(t, lost[0].Period.End, time.Now().UnixMilli())

		b.acceptLoss()
		b.copyEpochs()
		b.requireNoProblem()
		b.join("n4")
		b.remove(b.nodes[0]) // remove the last original replica
		b.requireCopies(series, 60)
		b.requireNoProblem()
		require.NotEmpty(t, b.status().Of(health.Accepted), "answers must still carry the warning")
	})
}

// The node is killed after it has written a window's block but before it saves the watermark.
func TestABackfillContinuesAfterAKill(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		b.writeMinute(inClosedWindow().Add(2 * time.Hour))
		b.loseDisk(1, time.Now())
		b.assign()
		ctx, kill := context.WithCancel(t.Context())
		defer kill()
		n2 := b.nodes[1]
		n2.copier.cfg.Data = afterBlocks{n2.DB, func() {
			if len(b.blocks(n2)) == 2 {
				kill()
			}
		}}
		require.ErrorIs(t, n2.copier.pass(ctx, b.State(), n2.healer.assigned(b.State())), context.Canceled)
		n2 = b.reopen(1, nil)
		left := n2.copier.missingWindows(n2.healer.assigned(b.State()), n2.copier.oldestSample(b.State()))
		require.Equal(t, inClosedWindow().Add(-time.Minute).UnixMilli(), left[0].Begin)
		require.Zero(t, b.tolerance())
		b.copyEpochs()
		b.requireRestored(120)
		require.EqualValues(t, series*120, b.storedSamples(n2))
	})
}

// afterBlocks is a store that calls a function after each added block.
type afterBlocks struct {
	*tsdb.DB
	added func()
}

func (d afterBlocks) AddBlock(key tsdb.Key, write func(dir string) (promtsdb.BlockMeta, error)) error {
	defer d.added()
	return d.DB.AddBlock(key, write)
}

func (b *testCluster) storedSamples(p *testNode) (n uint64) {
	for _, block := range b.blocks(p) {
		n += block.Stats.NumSamples
	}
	return n
}

func TestATargetWithoutItsWatermarksClaimsNothing(t *testing.T) {
	for name, spoil := range map[string]func(file string) error{
		"missing": os.Remove,
		"empty":   func(file string) error { return os.Truncate(file, 0) },
		"cut off": func(file string) error { return os.Truncate(file, 20) },
		"null":    func(file string) error { return os.WriteFile(file, []byte("null"), 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			onCopies(t, func(t *testing.T, b *testCluster) {
				b.writeMinute(inClosedWindow())
				b.loseDisk(1, time.Now())
				b.copyEpochs()
				n2 := b.reopen(1, func() { require.NoError(t, spoil(b.nodes[1].marks.file)) })
				require.Empty(t, n2.marks.Answer(b.key))
				require.NotEmpty(t, b.status().Of(health.Repairing))
				b.copyEpochs()
				b.requireRestored(60)
				require.EqualValues(t, series*60, b.storedSamples(n2))
			})
		})
	}
}

func TestTooLittleDiskSpacePausesTheBackfill(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		b.loseDisk(1, time.Now())
		b.assign()
		n2, free := b.nodes[1], int64(1<<30)
		n2.copier.checkSpace = func() error { return checkReserve(free, 10<<30, nil) }
		n2.copier.round(t.Context())
		require.Empty(t, b.samples(n2))
		require.Contains(t, n2.copier.Progress().GetHeldUpBy(), "low disk space: 1024 MiB free, more than 1535 MiB required")
		require.Zero(t, b.tolerance())
		free *= 2
		time.Sleep(maxBackoff)
		n2.copier.round(t.Context())
		require.Nil(t, n2.copier.Progress())
		require.Len(t, b.samples(n2), series)
	})
}

// The new store was given its slots when the old disk was lost, so the periodic comparison of
// replicas must not report differences from before that time.
func TestTheCheckOfWindowsLeavesAnEpochToItsTargets(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		lostAt := time.Now().Add(-210 * time.Minute)
		for i := range series {
			b.write(i, lostAt.Add(-time.Hour), 3000)
		}
		b.loseDisk(1, lostAt)
		b.copyEpochs()
		stored := b.storedSamples(b.nodes[1])
		for range 4 { // each checkWindows call compares one block time range
			for _, p := range b.nodes {
				require.NoError(t, p.healer.checkWindows(t.Context()))
			}
		}
		for _, p := range b.nodes {
			require.Empty(t, p.missed.Stores())
			require.NoError(t, p.healer.round(t.Context()))
		}
		require.Equal(t, stored, b.storedSamples(b.nodes[1]))
	})
}

func TestARestoredTenantFindsAllCopiesAfterARemoval(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterWithRF(t, 3, 1)
		b.assign()
		b.writeMinute(inClosedWindow())
		require.NotEmpty(t, b.samples(b.nodes[2]))
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.DeleteTenant{Id: "acme"})
		for _, p := range b.nodes {
			p.DB.SetTenants([]tsdb.Settings{{Key: b.key, Deleted: true}}, nil)
		}
		b.remove(b.nodes[2])
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.UndeleteTenant{Id: "acme"})
		b.requireRestored(60)
	})
}
