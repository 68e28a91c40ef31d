package state

import (
	"strings"
	"testing"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// leaderStep performs the leader's next action for the default ring, moving a limited number of
// slots. It returns the action's name, or "" if there is nothing left to do.
func (h *history) leaderStep(most int) string {
	h.t.Helper()
	r := h.state.Ring(DefaultRing)
	if !h.state.IsMoving(r) {
		return ""
	}
	move, target := r.Spec.GetMove(), ring.Plan(r.Table, h.state.Eligible(r), r.RF())
	if SlotsOffTarget(r, target) == 0 {
		members, _ := PlanRevisions(h.state, r)
		h.do(&clusterpb.EndMove{Ring: r.Spec.GetId(), Asked: move.GetAsked(), Followed: members})
		return "end"
	}
	begin := h.state.DueMove(r)
	if !IsMoveRunning(move) {
		h.do(begin)
		return "begin"
	}
	h.closeAll(r)
	r = h.state.Ring(DefaultRing)
	steps := ring.NextSteps(r.Table, target, r.Quorum())
	h.do(moveOf(r, steps[:min(most, len(steps))]))
	return "move"
}

// leadToRest runs the leader's actions until the default ring's slots have stopped moving, and
// returns the number of slot changes.
func (h *history) leadToRest() (moved int) {
	h.t.Helper()
	for range 100 {
		switch h.leaderStep(2) {
		case "":
			return moved
		case "move":
			moved = int(h.move().GetMoved())
		}
	}
	h.t.Fatal("the slots do not come to rest")
	return 0
}

func (h *history) move() *clusterpb.Move { return h.state.Ring(DefaultRing).Spec.GetMove() }

func TestJoinMovesSlotsByItself(t *testing.T) {
	h := newCluster(t, 2, 3)
	h.leadToRest() // finish the slot moves caused by earlier joins
	h.join("n4")
	if got := h.leaderStep(2); got != "begin" || h.move().GetCause() != clusterpb.MoveCause_MOVE_JOIN || MoveCauseText(h.move()) != "n4 joined" {
		t.Fatalf("%s: %v", got, h.move())
	}
	want := h.state.CountMoving(h.state.Ring(DefaultRing))
	if moved := h.leadToRest(); moved != want || moved == 0 {
		t.Errorf("%d steps, %d slots had to move", moved, want)
	}
	if r := h.state.Ring(DefaultRing); r.Spec.GetMove() != nil || r.Spec.GetFollowed() < h.state.Member("n4").GetActivated() {
		t.Errorf("after it: %v, followed %d", r.Spec.GetMove(), r.Spec.GetFollowed())
	}
	ev := h.state.Event(h.rev)
	if ev.GetAction() != "ring move done" || len(ev.GetChanges()) != 1 || ChangeText(ev.GetChanges()[0]) != "move was n4 joined" {
		t.Errorf("event %v", ev)
	}
}

func TestRebalanceOnRequest(t *testing.T) {
	h := newCluster(t, 2, 3)
	h.leadToRest()
	h.do(&clusterpb.UpdateMember{Name: "n3", Weight: new(uint32(300))})
	if h.leaderStep(1) != "" {
		t.Fatal("a weight moves slots by itself")
	}
	h.version(1).refused(clusterpb.Refusal_CONFLICT_VERSION, "version", &clusterpb.RebalanceRing{Name: DefaultRing})
	h.refused(clusterpb.Refusal_NOT_FOUND, "", &clusterpb.RebalanceRing{Name: "nosuch"})
	h.refused(clusterpb.Refusal_INVALID, "name", &clusterpb.RebalanceRing{Name: "a/b"})
	version := h.state.Ring(DefaultRing).Spec.GetVersion()
	if res := h.version(int64(version)).do(&clusterpb.RebalanceRing{Name: DefaultRing}); res.Version != version {
		t.Errorf("the ring's version became %d", res.Version)
	}
	if m := h.move(); m.GetBy() != "alice@test" || m.GetSince() != h.rev || m.GetCause() != clusterpb.MoveCause_MOVE_REBALANCE {
		t.Errorf("move %v", m)
	}
	if h.leaderStep(1) != "move" {
		t.Fatal("nothing moves")
	}
	// EndMove is refused if another rebalance was requested after the leader decided to end the
	// move.
	asked := h.move().GetAsked()
	h.do(&clusterpb.RebalanceRing{Name: DefaultRing})
	h.refused(clusterpb.Refusal_CONFLICT_VERSION, "asked", &clusterpb.EndMove{Ring: h.state.Ring(DefaultRing).Spec.GetId(), Asked: asked})
	if h.leadToRest() == 0 || h.move() != nil {
		t.Errorf("after it: %v", h.move())
	}
	held := h.state.Ring(DefaultRing).Table.Held()
	if held[3] != 8 {
		t.Errorf("n3 holds %d slots of 8 with three times the weight", held[3])
	}
}

func TestCancelledMoveStaysCancelled(t *testing.T) {
	h := newCluster(t, 2, 3)
	h.leadToRest()
	h.refused(clusterpb.Refusal_UNSAFE, "", &clusterpb.RebalanceRing{Name: DefaultRing, Cancel: true})
	h.join("n4")
	for h.leaderStep(1) != "move" {
	}
	h.do(&clusterpb.RebalanceRing{Name: DefaultRing, Cancel: true})
	if m := h.move(); m.GetCancelled() != h.rev || m.GetCancelledBy() != "alice@test" || m.GetMoved() != 1 {
		t.Fatalf("move %v", m)
	}
	r := h.state.Ring(DefaultRing)
	h.closeAll(r)
	r = h.state.Ring(DefaultRing)
	late := moveOf(r, ring.NextSteps(r.Table, ring.Plan(r.Table, h.state.Eligible(r), r.RF()), r.Quorum()))
	h.refused(clusterpb.Refusal_CONFLICT_VERSION, "steps", late)
	if h.leaderStep(1) != "" || h.state.CountMoving(r) != 0 {
		t.Error("it goes on")
	}
	h.do(&clusterpb.RebalanceRing{Name: DefaultRing, Cancel: true}) // cancelling the slot move twice is harmless
	// A cancelled move resumes after a new rebalance request or another join.
	again := *h
	again.do(&clusterpb.RebalanceRing{Name: DefaultRing})
	if again.leadToRest() == 0 || again.move() != nil {
		t.Errorf("asked again: %v", again.move())
	}
	h.join("n5")
	if h.leadToRest() == 0 || h.state.Ring(DefaultRing).Table.Held()[4] < 3 {
		t.Errorf("another node joined: %v", h.state.Ring(DefaultRing).Table.Held())
	}
	// A move can be cancelled after a node becomes active and before the leader starts the move.
	h.join("n6")
	h.do(&clusterpb.RebalanceRing{Name: DefaultRing, Cancel: true})
	if h.leaderStep(1) != "" || MoveCauseText(h.move()) != "n6 joined" {
		t.Errorf("it moves: %v", h.move())
	}
}

func TestRepairsAndRemovalsCannotBeCancelled(t *testing.T) {
	cancel := &clusterpb.RebalanceRing{Name: DefaultRing, Cancel: true}
	h := newCluster(t, 2, 4)
	h.leadToRest()
	h.do(&clusterpb.BeginRemoval{Name: "n4"})
	h.leaderStep(1)
	if r := h.refused(clusterpb.Refusal_UNSAFE, "", cancel); !strings.Contains(r.GetMessage(), "`muster cluster remove n4 --cancel`") {
		t.Errorf("refused with %q", r.GetMessage())
	}
	h.do(&clusterpb.RemoveMember{Name: "n4", Force: true})
	h.closeAll(h.state.Ring(DefaultRing))
	if r := h.refused(clusterpb.Refusal_UNSAFE, "", cancel); !strings.Contains(r.GetMessage(), "a repair is not cancelled") {
		t.Errorf("refused with %q", r.GetMessage())
	}
	h.leadToRest()
	if n := h.state.countOffTarget(h.state.Ring(DefaultRing)); n > 0 {
		t.Errorf("%d slots lack something", n)
	}
}

// TestRemovalDuringAJoinIsOneMove starts removing a member while slots are moving to a new member.
// A single slot move must handle both changes and report the removal as its cause.
func TestRemovalDuringAJoinIsOneMove(t *testing.T) {
	h := newCluster(t, 2, 3)
	h.leadToRest()
	h.join("n4")
	for h.leaderStep(1) != "move" {
	}
	since := h.move().GetSince()
	h.do(&clusterpb.BeginRemoval{Name: "n1"})
	h.do(h.state.DueMove(h.state.Ring(DefaultRing)))
	if m := h.move(); m.GetSince() != since || m.GetMoved() != 1 || MoveCauseText(m) != "removal of n1" || m.GetBy() != "alice@test" {
		t.Errorf("move %v", m)
	}
	h.leadToRest()
	if held := h.state.Ring(DefaultRing).Table.Held(); held[1] != 0 || held[4] < 5 {
		t.Errorf("held %v", held)
	}
}
