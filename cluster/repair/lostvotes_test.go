package repair

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// n2 and n3 acknowledged 5, and n3 has lost it in a gap. The refused 9 is on n1 and, after a move, on n4.
func TestARefusedValueGetsNoMajorityFromAMoveAndAClosedGap(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		c, n3 := b.contest(false, 9, 5, 0), b.nodes[2]
		require.NoError(t, n3.DB.Gaps().Declare(c.at, time.Now()))
		b.moveToN4(time.Now())
		c.put(b.nodes[3], 0, 9)
		time.Sleep(2 * time.Minute)
		require.NoError(t, n3.healer.fillGaps(t.Context()))
		c.closeWindow()
		require.Contains(t, c.stored(b.nodes[1]), 5.0, "n2 has the last original of the acknowledged value")
		c.requireAnswer(0)
	})
}

// The refused value cannot have had a write quorum, even if the lost disk had it.
func TestAVoteIsDecidedIfALostDiskCannotCompleteAQuorum(t *testing.T) {
	for _, values := range [][]float64{{5, 5, 5, 9}, {5, 5, 5, 9, 0}} {
		t.Run(fmt.Sprint(values), func(t *testing.T) {
			withCopiedEpochs(t, len(values), uint32(len(values)), func(t *testing.T, b *testCluster) {
				c := b.contest(false, values...)
				b.loseDisk(0, time.Now())
				b.copyEpochs()
				c.closeWindow()
				c.requireAnswer(5)
			})
		})
	}
}

// n1 and n4 were never replicas together, so n4's disk cannot have given 9 a quorum.
func TestAVoteIsDecidedIfTheLostDiskWasInAnotherEpoch(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		c := b.contest(false, 9, 5, 5)
		b.moveToN4(time.Now())
		time.Sleep(2 * time.Minute)
		b.loseDisk(3, time.Now())
		b.copyEpochs()
		c.closeWindow()
		c.requireAnswer(5)
	})
}

// Each of two moves brings in a replica that stores a retry of the refused value.
func TestARefusedValueGetsNoMajorityFromTwoMoves(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		c := contestAcrossMove(b)
		time.Sleep(2 * time.Minute)
		n5 := b.join("n5")
		b.moveAllTo(2, 3, 5)
		c.put(n5, 0, 9)
		c.requireAnswer(0)
	})
}

// A replica was removed before the conflict. Had it acknowledged 9, the target that replaced it would have a copy.
func TestAVoteIsDecidedIfARemovedReplicaWasCopied(t *testing.T) {
	for _, values := range [][]float64{{9, 5, 5}, {5, 9, 5}, {5, 5, 9}} {
		t.Run(fmt.Sprint(values), func(t *testing.T) {
			withCopiedEpochs(t, 4, 3, func(t *testing.T, b *testCluster) {
				replicas := b.Replicas(b.key, contestedLabels)
				b.remove(b.nodes[slices.IndexFunc(b.nodes, func(p *testNode) bool { return slices.Contains(replicas, p.Store) })])
				c := b.contest(false, values...)
				for i, p := range c.replicas {
					if values[i] == 5 { // as the write path does for a conflict
						p.healer.Refused(b.key.Tenant, []int64{diff.MinuteOf(c.at.UnixMilli())})
					}
				}
				c.closeWindow()
				c.requireAnswer(5)
				for _, p := range b.nodes {
					require.Equal(t, []float64{1, 5}, c.stored(p), p.Name)
				}
			})
		})
	}
}

// 5 has won a poll, so n1 has a ruling and records no later tie. After a move, n4 and n5 acknowledge 7, and n1 copies their epoch.
func TestAnAcknowledgedValueStaysIfItsTargetHasARulingForAnother(t *testing.T) {
	for _, last := range [][]uint32{{1, 4, 5}, {1, 3, 4}} { // in the second case, only the copied epoch has both voters
		t.Run(fmt.Sprint(last), func(t *testing.T) { requireSecondValueStays(t, last) })
	}
}

func requireSecondValueStays(t *testing.T, lastReplicas []uint32) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		c := b.contest(false, 9, 5, 5)
		b.missing("n2", "n1", c.at, 1)
		require.NoError(t, b.nodes[0].healer.round(t.Context()))
		require.Equal(t, []float64{1, 5}, c.stored(b.nodes[0]))
		n4, n5 := b.join("n4"), b.join("n5")
		b.moveAllTo(2, 3, 4)
		b.moveAllTo(3, 4, 5)
		c.put(n4, 0, 7)
		c.put(n5, 0, 7)
		time.Sleep(2 * time.Minute)
		epochs := b.moveAllTo(lastReplicas...)
		assign := &clusterpb.AssignTargets{Ring: epochs.GetRing()}
		for _, e := range epochs.GetEpochs() {
			assign.Epochs = append(assign.Epochs, &clusterpb.Assignment{Slot: e.GetSlot(), To: e.GetTo(), Stores: []uint32{1}})
		}
		b.ApplyAt(time.Now().UnixMilli(), assign)
		b.copyEpochs()
		b.missing("n3", "n4", c.at, 1)
		b.missing("n3", "n5", c.at, 1)
		c.closeWindow()
		require.Contains(t, slices.Concat(c.stored(n4), c.stored(n5)), 7.0)
	})
}

// moveAllTo gives all slots to the stores, and returns the command that has closed the ended epochs.
func (b *testCluster) moveAllTo(stores ...uint32) *clusterpb.CloseEpochs {
	r := b.State().RingByID(b.State().Tenant("acme").GetRoute().GetRing())
	closed := &clusterpb.CloseEpochs{Ring: r.Spec.GetId()}
	cmd := &clusterpb.MoveSlots{Ring: r.Spec.GetId()}
	for i := range r.Table.Slots() {
		cmd.Steps = append(cmd.Steps, &clusterpb.SlotStep{Slot: uint32(i), Replicas: stores, Quorum: 2, Base: r.Table.At(i).Changed})
	}
	b.ApplyAt(time.Now().UnixMilli(), cmd)
	for i := range r.Table.Slots() {
		closed.Epochs = append(closed.Epochs, &clusterpb.EpochKey{Slot: uint32(i), To: b.State().Revision()})
	}
	b.ApplyAt(time.Now().UnixMilli(), closed)
	return closed
}
