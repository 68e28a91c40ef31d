package health

import (
	"strings"
	"testing"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

func TestADrainWaitsForAnotherLeaderOnlyIfAnotherNodeVotes(t *testing.T) {
	h := newCluster(t, 2, 2)
	h.do(&clusterpb.DrainMember{Name: "n1", Process: 1})
	healths := []*clusterpb.Health{
		{Role: state.RoleLeader, Report: &clusterpb.Report{Node: "n1", Applied: h.rev, Process: 1}},
		{Role: state.RoleVoter, Report: &clusterpb.Report{Node: "n2"}},
	}
	if waits := DrainProgress(h.state, "n1", healths, h.now).WaitsFor; len(waits) != 1 {
		t.Errorf("n1 waits for %q while n2 votes", waits)
	}
	healths[1].Role = state.RoleNonVoter
	if waits := DrainProgress(h.state, "n1", healths, h.now).WaitsFor; len(waits) != 0 {
		t.Errorf("the only voter waits for %q", waits)
	}
}

// moveAllowed applies the leader's slot changes until none is left. Only the given stores can
// receive slots.
func (h *history) moveAllowed(may map[ring.Store]bool) {
	h.t.Helper()
	for range 100 {
		h.closeAll(h.state.Ring(state.DefaultRing))
		r := h.state.Ring(state.DefaultRing)
		steps := state.NextMoveSteps(h.state, r, ring.Plan(r.Table, h.state.Eligible(r), r.RF()), may)
		if len(steps) == 0 {
			return
		}
		h.do(moveOf(r, steps))
	}
	h.t.Fatal("the slots do not come to rest")
}

// TestLeavingMemberKeepsSlotsIfTooFewNodesAreLeft loses a second node during a removal. The
// departing member's slots cannot move until a new node joins.
func TestLeavingMemberKeepsSlotsIfTooFewNodesAreLeft(t *testing.T) {
	h := newCluster(t, 3, 4)
	h.do(&clusterpb.BeginRemoval{Name: "n4"})
	h.do(&clusterpb.RemoveMember{Name: "n3", Force: true})
	h.closeAll(h.state.Ring(state.DefaultRing))
	r := h.state.Ring(state.DefaultRing)
	held := r.Table.Held()[4]
	may := map[ring.Store]bool{1: true, 2: true}
	h.moveAllowed(may)
	r = h.state.Ring(state.DefaultRing)
	if n := r.Table.Held()[4]; held == 0 || n == 0 {
		t.Fatalf("it held %d slots and %d now, and nobody has them instead", held, n)
	}
	for i := range r.Table.Slots() {
		if s := r.Table.At(i); s.Replicas.Len() < s.Quorum {
			t.Errorf("slot %d has %d replicas and quorum %d", i, s.Replicas.Len(), s.Quorum)
		}
	}
	healths := []*clusterpb.Health{}
	if got := RemovalProgress(h.state, "n4", healths, h.now); got.Stage != StageMoving || !strings.Contains(got.String(), "2 other nodes for 3 replicas") {
		t.Errorf("the removal is %v", got)
	}
	h.join("n5")
	may[5] = true
	h.moveAllowed(may)
	r = h.state.Ring(state.DefaultRing)
	if n := r.Table.Held()[4]; n != 0 {
		t.Errorf("it holds %d slots with a new node there", n)
	}
}

// TestDrainingNodesReceiveNoSlots removes a node while both nodes of another zone are draining. The
// removed node's slots move to nodes that are not draining, or wait if there are none.
func TestDrainingNodesReceiveNoSlots(t *testing.T) {
	h := newCluster(t, 3, 6)
	var healths []*clusterpb.Health
	for i, m := range h.state.Members() {
		h.do(&clusterpb.UpdateMember{Name: m.GetName(), Zone: new(string(rune('a' + i/2)))})
		healths = append(healths, &clusterpb.Health{Report: &clusterpb.Report{
			Node: m.GetName(), Incarnation: m.GetIncarnation(), Announced: 1 << 40, StoreId: h.state.Store(state.StoreOf(m.GetStore())).GetId(),
		}})
	}
	h.spread(state.DefaultRing)
	h.do(&clusterpb.DrainMember{Name: "n1", Process: 1})
	h.do(&clusterpb.DrainMember{Name: "n2", Process: 2})
	h.do(&clusterpb.BeginRemoval{Name: "n3"})
	h.moveAllowed(MayReceiveSlots(h.state, healths, RecentContact()))
	r := h.state.Ring(state.DefaultRing)
	for i := range r.Table.Slots() {
		if s := r.Table.At(i); h.state.PresentStores(state.Draining).Count(s.Replicas, 0) < s.Quorum {
			t.Errorf("slot %d is on stores %v: without n1 and n2 it takes no write", i, s.Replicas.Append(nil))
		}
	}
	if got := RemovalProgress(h.state, "n3", healths, h.now); got.Slots == 0 || !strings.Contains(got.String(), "n1 is draining and cannot receive slots") {
		t.Errorf("the removal is %v", got)
	}
	h.do(&clusterpb.DrainMember{Name: "n1", Undo: true})
	h.do(&clusterpb.DrainMember{Name: "n2", Undo: true})
	h.moveAllowed(MayReceiveSlots(h.state, healths, RecentContact()))
	if got := RemovalProgress(h.state, "n3", healths, h.now); got.Slots > 0 {
		t.Errorf("after the drains the removal is %v", got)
	}
}
