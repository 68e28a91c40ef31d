package state

import (
	"testing"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// CountMoving counts the slots that the leader will move automatically.
func (s *State) CountMoving(r *Ring) int {
	nodes := s.Eligible(r)
	if len(nodes) == 0 || !s.IsMoving(r) {
		return 0
	}
	return SlotsOffTarget(r, ring.Plan(r.Table, nodes, r.RF()))
}

func TestWhenSlotsMoveByThemselves(t *testing.T) {
	h := newCluster(t, 1, 2)
	moving := func() int { return h.state.CountMoving(h.state.Ring(DefaultRing)) }
	wants := func(when string, want int) {
		t.Helper()
		if got := moving(); got != want {
			t.Fatalf("%s: %d slots move, want %d", when, got, want)
		}
	}
	rests := func(when string) {
		t.Helper()
		wants(when, 0)
	}
	rests("at rest")
	h.do(nodeToken("join-n3", h.now+hour))
	h.do(joining("n3", "n3/a", false))
	rests("a node joins")
	h.do(&clusterpb.ActivateMember{Name: "n3"})
	if n := moving(); n < 2 || n > 3 {
		t.Fatalf("8 slots of three nodes: %d move to the new one", n)
	}
	h.spread(DefaultRing)
	rests("after a node has joined")

	h.do(&clusterpb.UpdateMember{Name: "n3", Weight: new(uint32(300))})
	rests("another weight")
	h.do(&clusterpb.PutRing{Name: DefaultRing, ReplicationFactor: 1, Nodes: []string{"n1", "n2"}})
	rests("another node list")
	h.do(&clusterpb.PutRing{Name: DefaultRing, ReplicationFactor: 2})
	wants("another replication factor", 8)
	h.spread(DefaultRing)
	rests("with a replica more")
	h.do(&clusterpb.PutRing{Name: DefaultRing, ReplicationFactor: 2, WriteQuorum: clusterpb.WriteQuorum_ALL})
	wants("another quorum", 8)
	h.spread(DefaultRing)

	held := h.state.Ring(DefaultRing).Table.Held()[3]
	h.do(&clusterpb.RemoveMember{Name: "n3", Force: true})
	wants("a node is gone", held)

	h.do(&clusterpb.PutRing{Name: "hard", Tenants: []string{"a"}, ReplicationFactor: 3, Slots: 8})
	hard := h.state.Ring("hard").Spec.GetId()
	if n := h.state.CountMoving(h.state.RingByID(hard)); n != 0 {
		t.Errorf("short for want of nodes: %d slots move", n)
	}
	h.do(&clusterpb.DeleteRing{Name: "hard"})
	if n := h.state.CountMoving(h.state.RingByID(hard)); n != 0 {
		t.Errorf("a deleted ring: %d slots move", n)
	}
}

// TestANodeThatIsAwayGetsItsSlotsBack marks a node as down for a long time and then as back. It
// checks the events, the reported reasons for moving slots, and that the slot moves finish.
func TestANodeThatIsAwayGetsItsSlotsBack(t *testing.T) {
	h := newCluster(t, 2, 4)
	h.do(&clusterpb.RaiseVersion{Version: uint32(featureHealing)})
	h.leadToRest()
	before := h.state.Ring(DefaultRing).Table.Held()
	moves := func(away bool, state, cause string) {
		t.Helper()
		h.do(&clusterpb.UpdateMember{Name: "n4", Away: &away})
		if e := h.state.Event(h.rev); e.GetObject() != "n4" || len(e.GetChanges()) != 1 || e.GetChanges()[0].GetAfter() != state {
			t.Errorf("the event is %v, want %s", e, state)
		}
		h.do(&clusterpb.UpdateMember{Name: "n4", Away: &away}) // repeat the command, as a leader may do
		if got := h.leaderStep(1); got != "begin" || MoveCauseText(h.move()) != cause {
			t.Errorf("%s: %v, want %s", got, h.move(), cause)
		}
		if h.leadToRest() == 0 || h.move() != nil {
			t.Errorf("%s: the move is %v", cause, h.move())
		}
	}
	moves(true, "away", "n4 is away")
	if held := h.state.Ring(DefaultRing).Table.Held(); held[4] > 0 {
		t.Errorf("n4 is away and holds slots: %v", held)
	}
	h.do(&clusterpb.RemoveMember{Name: "n3", Force: true}) // two nodes remain for two replicas
	h.leadToRest()
	h.join("n5")
	h.leadToRest()
	moves(false, "active", "n4 came back")
	if held := h.state.Ring(DefaultRing).Table.Held(); held[4] != before[4] {
		t.Errorf("n4 has %d slots, before %d", held[4], before[4])
	}
}

// TestTooFewNodesKeepTheirSlots checks that a node that is down for a long time keeps its slots if
// no other node can take them.
func TestTooFewNodesKeepTheirSlots(t *testing.T) {
	h := newCluster(t, 3, 3)
	h.do(&clusterpb.RaiseVersion{Version: uint32(featureHealing)})
	h.leadToRest()
	h.do(&clusterpb.UpdateMember{Name: "n3", Away: new(true)})
	if r := h.state.Ring(DefaultRing); h.state.IsMoving(r) || len(h.state.Eligible(r)) != 3 {
		t.Errorf("slots move for %v, nodes %v", h.state.DueMove(r), h.state.Eligible(r))
	}
	h.join("n4")
	if moved := h.leadToRest(); moved == 0 || h.state.Ring(DefaultRing).Table.Held()[3] > 0 {
		t.Errorf("n4 joined and did not take the slots of n3: %v", h.state.Ring(DefaultRing).Table.Held())
	}
	// A node that is marked as down for a long time can still be removed.
	h.do(&clusterpb.BeginRemoval{Name: "n3"})
	if c := h.state.Event(h.rev).GetChanges(); len(c) != 1 || c[0].GetBefore() != "away" || c[0].GetAfter() != "removing" {
		t.Errorf("the removal of n3 changes %v", c)
	}
}

// TestALostStoreIsAlwaysReplaced gives n4 a new data directory. Its slots must leave the
// old one even if no member becomes active or is removed.
func TestALostStoreIsAlwaysReplaced(t *testing.T) {
	for name, then := range map[string]func(h *history, joinAgain func(store string, replace bool)){
		"it died before it was active": func(*history, func(string, bool)) {},
		"it was removed, and another one of its name died": func(h *history, joinAgain func(string, bool)) {
			h.do(&clusterpb.RemoveMember{Name: "n4", Force: true})
			joinAgain("n4/c", false)
		},
		"an operator has changed a weight since": func(h *history, _ func(string, bool)) {
			h.do(&clusterpb.ActivateMember{Name: "n4"})
			h.do(&clusterpb.UpdateMember{Name: "n1", Weight: new(uint32(200))})
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newCluster(t, 2, 4)
			h.leadToRest()
			joinAgain := func(store string, replace bool) {
				h.do(nodeToken(store[3:], h.now+hour))
				add := joining("n4", store, replace)
				add.TokenId = store[3:]
				h.do(add)
			}
			joinAgain("n4/b", true)
			then(h, joinAgain)
			if h.state.countToReplace(h.state.Ring(DefaultRing)) == 0 {
				t.Fatal("the lost store held nothing")
			}
			h.leadToRest()
			if n := h.state.countToReplace(h.state.Ring(DefaultRing)); n > 0 {
				t.Errorf("%d slots keep the lost store", n)
			}
		})
	}
}
