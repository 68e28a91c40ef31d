package repair

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// onClusters runs a test twice: on three nodes, where every node holds all series, and on five
// nodes.
func onClusters(t *testing.T, f func(t *testing.T, b *testCluster)) {
	testkit.Long(t)
	for _, n := range []int{3, 5} {
		t.Run(fmt.Sprintf("%d nodes", n), func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) { f(t, newTestCluster(t, n)) })
		})
	}
}

const series = 40

func TestAStoreFetchesWhatItMissed(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		from := time.Now().Add(-time.Hour).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60)
			b.write(i, from.Add(time.Minute), 240, "n2")
			b.write(i, from.Add(5*time.Minute), 60)
		}
		b.missing("n1", "n2", from.Add(time.Minute), 3)
		b.missing("n3", "n2", from.Add(3*time.Minute), 3)
		n2 := b.nodes[1]
		require.NoError(t, n2.healer.round(t.Context()))
		b.requireCopies(series, 360)
		require.Nil(t, n2.healer.Progress())
		for _, p := range b.nodes {
			require.Empty(t, p.missed.Stores(), "notes are gone")
		}
		fetched := testutil.ToFloat64(n2.healer.metrics.samples)
		require.Positive(t, fetched)
		b.missing("n1", "n2", from, 6)
		require.NoError(t, n2.healer.round(t.Context()))
		require.InDelta(t, fetched, testutil.ToFloat64(n2.healer.metrics.samples), 0, "a second time there is nothing to fetch")
		b.requireCopies(series, 360)
	})
}

// Any one of the other replicas has every sample that a quorum stored without this replica. If none
// responds, the minutes that this replica missed stay queued for repair.
func TestNotesStayUntilEnoughReplicasHaveAnswered(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-time.Hour).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n2")
		}
		b.missing("n2", "n2", from, 2) // n2 coordinated the missed writes itself
		n2 := b.nodes[1]
		b.down["n1"], b.down["n3"] = true, true
		require.ErrorContains(t, n2.healer.round(t.Context()), "too few replicas responded")
		require.NotNil(t, n2.healer.Progress())
		require.Equal(t, map[ring.Store]int{n2.Store: 2}, n2.missed.Stores())
		b.down["n3"] = false
		require.NoError(t, n2.healer.round(t.Context()))
		require.Empty(t, n2.missed.Stores())
		b.requireCopies(series, 60)
	})
}

// The node that coordinated the writes died, so nothing records which replicas missed them. Two
// stores are each missing different samples.
func TestClosedWindowsAreCompared(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		from := time.Now().Add(-4 * time.Hour).Truncate(2 * time.Hour).Add(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n1")
			b.write(i, from.Add(time.Minute), 60, "n2")
			b.write(i, from.Add(2*time.Minute), 60)
		}
		for range 4 { // each checkWindows call compares one block time range
			for _, p := range b.nodes {
				require.NoError(t, p.healer.checkWindows(t.Context()))
			}
		}
		for _, p := range b.nodes {
			require.NoError(t, p.healer.round(t.Context()))
		}
		b.requireCopies(series, 180)
	})
}

// A store that lost power has recovered all acknowledged samples once two other replicas have
// responded. Without two complete replicas, it keeps reporting the time range as incomplete.
func TestAGapEndsWhenEnoughOthersAreWhole(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		from := time.Now().Add(-10 * time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n2")
		}
		n1, n2 := b.nodes[0], b.nodes[1]
		require.NoError(t, n2.DB.Gaps().Declare(from, from.Add(time.Minute)))
		require.NoError(t, n1.DB.Gaps().Declare(from, from.Add(time.Minute)))
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		require.NotEmpty(t, n2.DB.Gaps().All(), "n1 has one, too")
		b.requireCopies(series, 60)

		require.NoError(t, n1.DB.Gaps().Fill(n1.DB.Gaps().All()[0], nil, n1.DB.Gaps().Added()))
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		require.NotEmpty(t, n2.DB.Gaps().All(), "it tries again after a while")
		clear(n2.healer.gapAttempts)
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		require.Empty(t, n2.DB.Gaps().All())
		require.Empty(t, n2.DB.Status(b.key).Gaps)
	})
}

// After all machines lose power, each store fetches the samples that survived on the other
// replicas. No node has more, so the lost time range then only causes a warning, and no longer
// lowers the number of node failures that the cluster tolerates.
func TestReplicasShareWhatAPowerCutHasLeft(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		from := time.Now().Add(-10 * time.Minute).Truncate(time.Minute)
		b.gaps = []tsdb.Gap{{Mint: from.UnixMilli(), Maxt: from.Add(time.Minute).UnixMilli(), PowerCut: true}}
		nodes := b.nodes
		b.nodes = nil
		for _, p := range nodes {
			b.start(p.Name)
		}
		for i := range series {
			b.write(i, from, 60, b.nodes[i%len(b.nodes)].Name)
		}
		b.down["n3"] = true
		for _, p := range b.nodes[:2] {
			for range 2 {
				require.NoError(t, p.healer.fillGaps(t.Context()))
			}
			require.NotEmpty(t, unrepaired(p.healer.Gaps()), "n3 may have more")
		}
		b.down["n3"] = false
		for _, p := range b.nodes {
			require.NoError(t, p.healer.fillGaps(t.Context()))
			require.Empty(t, unrepaired(gapsByRing(b.State(), p.DB.Gaps(), time.Now())))
			gaps := p.DB.Status(b.key).Gaps
			require.Len(t, gaps, 1)
			require.True(t, gaps[0].Fetched)
		}
		b.requireCopies(series, 60)
	})
}

// One sample is missing on one node. Compare reports the tenant, the minute and the nodes that have
// the sample.
func TestCompareNamesWhatLacks(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-3 * time.Hour).Truncate(time.Minute)
		b.write(1, from, 200)
		b.write(2, from, 60)
		b.write(2, from.Add(90*time.Second), 1, "n2")
		all := Period{from.Add(-time.Hour).UnixMilli(), time.Now().UnixMilli()}
		found, err := b.nodes[1].healer.Compare(t.Context(), all)
		require.NoError(t, err)
		want := Difference{Tenant: "acme", Other: "n1", From: from.Add(time.Minute).UnixMilli(), To: from.Add(2 * time.Minute).UnixMilli(), Samples: 1}
		other := want
		other.Other = "n3"
		require.Equal(t, []Difference{want, other}, found)
		found, err = b.nodes[0].healer.Compare(t.Context(), all)
		require.NoError(t, err)
		require.Empty(t, found, "the others have nothing that n1 lacks")
	})
}

// A tenant may retain samples for more than a month, and accept out-of-order samples that are
// equally old.
func TestOldSamplesAreFetched(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, window := b.nodes[1], 90*state.Day
		b.Apply(&clusterpb.PutTenant{Id: "acme", Spec: &clusterpb.TenantSpec{RetentionMs: &window, OutOfOrderWindowMs: &window}})
		from := time.Now().Add(-60 * 24 * time.Hour)
		for i := range series {
			b.write(i, from, 60, "n2")
		}
		b.missing("n1", "n2", from, 2)
		require.NoError(t, n2.healer.round(t.Context()))
		b.requireCopies(series, 60)
		require.Empty(t, b.nodes[0].missed.Stores())
	})
}

// The healer starts a repair while its store is still missing new writes. n3 receives the last
// sample just after the healer compared with n3.
func TestWhatOthersGetLaterIsFetchedLater(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.down["n1"] = true
		n2, from := b.nodes[1], time.Now().Add(-time.Hour).Truncate(time.Minute)
		b.write(0, from, 60, "n2")
		b.missing("n3", "n2", from, 2)
		n2.healer.cfg.Settle = time.Hour // make the last missed write count as recent
		require.NoError(t, n2.healer.round(t.Context()))
		n2.healer.pendingSince = time.Now().Add(-maxSettleWaits * time.Hour)
		b.missing("n3", "n2", from, 2)
		require.NoError(t, n2.healer.round(t.Context()))
		require.Len(t, b.samples(n2), 1)

		b.write(1, from, 60, "n2")
		n2.healer.cfg.Settle = time.Millisecond
		require.NoError(t, n2.healer.round(t.Context()))
		b.requireCopies(2, 60)
		require.Empty(t, b.nodes[2].missed.Stores())
	})
}
