package repair

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// A comparison reports no difference for moved slots, because the new replicas are not expected to
// have samples written before the move.
func TestMovedSlotsAreNoDifference(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-270 * time.Minute)
		for i := range series {
			b.write(i, from, 60)
		}
		b.moveToN4(time.Now().Add(-time.Hour))
		found, err := b.nodes[3].healer.Compare(t.Context(), Period{from.UnixMilli(), time.Now().UnixMilli()})
		require.NoError(t, err)
		require.Empty(t, found)
		for range 5 { // each checkWindows call compares one block time range
			for _, p := range b.nodes {
				require.NoError(t, p.healer.checkWindows(t.Context()))
				require.Empty(t, p.missed.Stores())
			}
		}
	})
}

// moveToN4 moves n1's slots to a new member, n4, at the given time.
func (b *testCluster) moveToN4(at time.Time) {
	b.t.Helper()
	b.Join("n4")
	b.start("n4")
	r := b.State().RingByID(b.State().Tenant("acme").GetRoute().GetRing())
	cmd := &clusterpb.MoveSlots{Ring: r.Spec.GetId()}
	for i := range r.Table.Slots() {
		cmd.Steps = append(cmd.Steps, &clusterpb.SlotStep{Slot: uint32(i), Replicas: []uint32{2, 3, 4}, Quorum: 2, Base: r.Table.At(i).Changed})
	}
	b.ApplyAt(at.UnixMilli(), cmd)
	closed := &clusterpb.CloseEpochs{Ring: r.Spec.GetId()}
	for i := range r.Table.Slots() {
		closed.Epochs = append(closed.Epochs, &clusterpb.EpochKey{Slot: uint32(i), To: b.State().Revision()})
	}
	b.ApplyAt(at.Add(time.Minute).UnixMilli(), closed)
}

// n4 was given the slots an hour ago. Senders that were disconnected now deliver older samples,
// which n4 misses.
func TestLateSamplesOfMovedSlotsAreFetched(t *testing.T) {
	setUp := func(t *testing.T) (*testCluster, *testNode, time.Time) {
		b := newTestCluster(t, 3)
		b.moveToN4(time.Now().Add(-time.Hour))
		late := time.Now().Add(-6 * time.Hour).Truncate(time.Minute)
		for i := range series {
			b.write(i, late, 60, "n4")
		}
		return b, b.nodes[3], late
	}
	t.Run("after a miss", func(t *testing.T) {
		testkit.Long(t)
		testkit.Bubble(t, func(t *testing.T) {
			b, n4, late := setUp(t)
			b.missing("n2", "n4", late, 2)
			require.NoError(t, n4.healer.round(t.Context()))
			b.requireCopies(series, 60)
		})
	})
	t.Run("after a gap", func(t *testing.T) {
		testkit.Long(t)
		testkit.Bubble(t, func(t *testing.T) {
			b, n4, _ := setUp(t)
			b.ApplyAt(time.Now().Add(-time.Hour).UnixMilli(), &clusterpb.AcceptLate{LatenessMs: state.Day, ForMs: state.Day})
			require.NoError(t, n4.DB.Gaps().Declare(time.Now().Add(-time.Minute), time.Now()))
			require.NoError(t, n4.healer.fillGaps(t.Context()))
			b.requireCopies(series, 60)
		})
	})
}

// n1's slots have moved to another node. Samples written since then belong to other replicas, so n1
// fetches nothing.
func TestAStoreFetchesNothingOfSlotsThatItGaveAway(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.moveToN4(time.Now().Add(-10 * time.Minute))
		from := time.Now().Add(-5 * time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60)
		}
		b.missing("n2", "n1", from, 2)
		require.NoError(t, b.nodes[0].healer.round(t.Context()))
		b.requireCopies(series, 60)
		require.Empty(t, b.nodes[1].missed.Stores())
	})
}

// n1 dies, losing its record of the writes that other replicas missed, and n4 takes over all of its
// slots. n2 and n3 keep their slots, and their periodic comparison must still find the samples that
// n2 missed.
func TestWindowsAreComparedWhereOtherReplicasChanged(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		window := time.Now().Add(-4 * time.Hour).Truncate(2 * time.Hour)
		for i := range series {
			b.write(i, window.Add(time.Minute), 60, "n2")
		}
		b.moveToN4(time.UnixMilli(max(window.Add(10*time.Minute).UnixMilli(), time.Now().Add(-299*time.Minute).UnixMilli())))
		b.down["n1"] = true
		for range 4 {
			require.NoError(t, b.nodes[1].healer.checkWindows(t.Context()))
		}
		require.NoError(t, b.nodes[1].healer.round(t.Context()))
		require.Len(t, b.samples(b.nodes[1]), series)
	})
}

// n4 was given its slots just now, and the coordinator's clock is behind.
func TestNotesOfASlowClockCount(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.moveToN4(time.Now().Add(-30 * time.Second))
		n4, from := b.nodes[3], time.Now()
		for i := range series {
			b.write(i, from, 5, "n4")
		}
		slow := from.Add(-time.Minute).UnixMilli()
		b.nodes[1].missed.Add(n4.Store, slices.Values([]int64{from.Unix() / 60, from.Unix()/60 + 1}), ring.Period{Begin: slow, End: slow})
		require.NoError(t, n4.healer.round(t.Context()))
		b.requireCopies(series, 5)
	})
}

// n4 was given its slots in the middle of a block time range, and is compared with the other
// replicas from that minute on.
func TestSlotsAreComparedFromTheMinuteThatAStoreGotThem(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.moveToN4(time.Now().Add(-40 * time.Minute))
		from := time.Now().Add(-20 * time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from.Add(-25*time.Minute), 60, "n4")
			b.write(i, from, 60)
			b.write(i, from.Add(2*time.Minute), 59, "n4") // keep the samples within one minute, because a block time range may end right after it
		}
		found, err := b.nodes[3].healer.Compare(t.Context(), Period{from.Add(-time.Hour).UnixMilli(), time.Now().UnixMilli()})
		require.NoError(t, err)
		require.Len(t, found, 2, "it is told by n2 and by n3")
		require.Equal(t, from.Add(2*time.Minute).UnixMilli(), found[0].From)
	})
}
