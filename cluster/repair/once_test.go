package repair

import (
	"math/bits"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// slotCounter counts the slots for which digests are requested.
type slotCounter struct {
	*Server
	slots *atomic.Int64
}

func (s slotCounter) Digests(req *peerpb.DigestsRequest, to peerpb.Repair_DigestsServer) error {
	for _, b := range req.GetSlots().GetSet() {
		s.slots.Add(int64(bits.OnesCount8(b)))
	}
	return s.Server.Digests(req, to)
}

// Both other replicas have the samples that a store missed, so comparing with one replica per slot
// is enough.
func TestEachMissedSlotIsComparedOnce(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		var asked atomic.Int64
		for _, p := range b.nodes {
			b.serve(p, slotCounter{b.server(p), &asked})
		}
		n2, from := b.nodes[1], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 30, "n2")
		}
		b.missing("n1", "n2", from, 1)
		require.NoError(t, n2.healer.round(t.Context()))
		b.requireCopies(series, 30)
		require.EqualValues(t, b.State().Ring("main").Table.Held()[n2.Store], asked.Load())
	})
}

// n1 has a recorded loss of samples, which may include the samples that n2 missed.
func TestAReplicaWithAGapIsNotEnough(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, from := b.nodes[1], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		b.write(0, from, 30, "n1", "n2")
		require.NoError(t, b.nodes[0].DB.Gaps().Declare(time.Now().Add(-time.Minute), time.Now()))
		b.missing("n3", "n2", from, 1)
		require.NoError(t, n2.healer.round(t.Context()))
		require.Len(t, b.samples(n2), 1)
	})
}

// When a comparison of replicas queues a repair, it uses the sample timestamps as the write times.
// Here they are older than the ring, and only the last replica has the samples.
func TestWhatAComparisonFindsIsFetchedFromAllReplicas(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n1, from := b.nodes[0], time.Now().Add(-7*time.Hour).Truncate(time.Minute)
		b.write(0, from, 30, "n1", "n2")
		at := from.UnixMilli()
		n1.missed.Add(n1.Store, slices.Values([]int64{diff.MinuteOf(at)}), ring.Period{Begin: at, End: at + 60_000})
		require.NoError(t, n1.healer.round(t.Context()))
		require.Len(t, b.samples(n1), 1)
	})
}
