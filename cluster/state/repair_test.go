package state

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// repairs simulates a cluster in which some nodes are down, and a leader that moves its
// slots.
type repairs struct {
	*history
	away map[string]bool
	// announced holds the newest revision that each store has reported to the leader.
	announced map[ring.Store]uint64
}

func newRepairs(t testing.TB, rf uint32, nodes int) *repairs {
	r := &repairs{newCluster(t, rf, nodes), map[string]bool{}, map[ring.Store]uint64{}}
	r.do(&clusterpb.RaiseVersion{Version: uint32(featurePromptRepair)})
	return r
}

func (r *repairs) isAway(m *clusterpb.Member) bool {
	return r.away[m.GetName()] || m.GetState() == clusterpb.MemberState_DRAINING
}

// settle runs the leader's actions until no more progress is possible with the running nodes.
func (r *repairs) settle() {
	r.t.Helper()
	for range 100 {
		may := map[ring.Store]bool{}
		for _, m := range r.state.Members() {
			if !r.away[m.GetName()] {
				r.announced[StoreOf(m.GetStore())] = r.state.Revision()
			}
			may[StoreOf(m.GetStore())] = Eligible(m) && !r.isAway(m)
		}
		closed := &clusterpb.CloseEpochs{Ring: r.state.Ring(DefaultRing).Spec.GetId()}
		for _, e := range r.state.Ring(DefaultRing).Table.Open() {
			if e.Closable(func(st ring.Store) uint64 { return r.announced[st] }, r.state.Lost) {
				closed.Epochs = append(closed.Epochs, &clusterpb.EpochKey{Slot: uint32(e.Slot), To: e.To})
			}
		}
		if len(closed.GetEpochs()) > 0 {
			r.do(closed)
		}
		of := r.state.Ring(DefaultRing)
		target := r.state.TargetNow(of, PlanSlots(of, r.state.Eligible(of)), may, r.isAway, PlanSlots)
		steps := NextMoveSteps(r.state, of, target, may)
		if len(steps) > 0 {
			r.do(moveOf(of, steps))
		} else if len(closed.GetEpochs()) == 0 {
			return
		}
	}
	r.t.Fatal("the slots do not come to rest")
}

// lacking describes a slot that is missing a replica that a running node could take, or
// returns "". A restarted node is not a candidate while the state still marks it as down and the
// ring has enough other nodes.
func (r *repairs) lacking() string {
	of := r.state.Ring(DefaultRing)
	lasting := r.state.LastingReplicas(of)
	for i := range of.Table.Slots() {
		have := of.Table.At(i).Replicas
		lost := slices.ContainsFunc(have.Append(nil), r.state.Lost)
		if lasting(have) >= of.RF() || !lost && have.Len() >= of.RF() && !of.Table.Settled(i) {
			continue // the slot has enough replicas, or must wait for its previous epoch to close before a replica can be replaced
		}
		for _, n := range r.state.Eligible(of) {
			if m := r.state.Holder(n.Store); !r.isAway(m) && !have.Has(n.Store) {
				return fmt.Sprintf("slot %d is on stores %v, and %s is free", i, have.Append(nil), m.GetName())
			}
		}
	}
	return ""
}

// writable counts the slots that accept writes.
func (r *repairs) writable() int {
	of := r.state.Ring(DefaultRing)
	present := r.state.PresentStores(func(m *clusterpb.Member) string { return map[bool]string{true: "away"}[r.away[m.GetName()]] })
	return of.countSlots(func(_ int, s *ring.Slot) bool { return present.Count(s.Replicas, 0) >= s.Quorum })
}

// replace rejoins the named node with an empty data directory and activates it.
func (r *repairs) replace(name string) {
	r.t.Helper()
	id := fmt.Sprint(name, "-", r.rev)
	r.do(nodeToken(id, r.now+hour))
	add := joining(name, id, true)
	add.TokenId = id
	r.do(add)
	r.do(&clusterpb.ActivateMember{Name: name})
	delete(r.away, name)
}

// TestALostNodeIsMadeUpForWhileAnotherIsAway: one node is stopped for maintenance, and then
// others are lost, removed or replaced. All slots take writes as soon as two nodes run.
func TestALostNodeIsMadeUpForWhileAnotherIsAway(t *testing.T) {
	remove := func(r *repairs, name string) { r.do(&clusterpb.RemoveMember{Name: name, Force: true}) }
	for _, c := range []struct {
		name  string
		nodes int
		then  func(r *repairs)
	}{
		{"removed, and a node is free", 5, func(r *repairs) { remove(r, "n3") }},
		{"removed, and a node joins", 4, func(r *repairs) { remove(r, "n3"); r.settle(); r.join("n6") }},
		{"replaced", 4, func(r *repairs) { r.replace("n3") }},
		{"two removed", 5, func(r *repairs) { r.away["n2"] = true; remove(r, "n3"); remove(r, "n2") }},
		{"two removed, one after the other", 5, func(r *repairs) { remove(r, "n3"); r.settle(); r.away["n2"] = true; remove(r, "n2") }},
		{"two replaced", 4, func(r *repairs) { r.away["n2"] = true; r.replace("n3"); r.settle(); r.replace("n2") }},
		{"one removed, one replaced", 5, func(r *repairs) { r.away["n2"] = true; remove(r, "n2"); r.replace("n3") }},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRepairs(t, 3, c.nodes)
			r.do(&clusterpb.DrainMember{Name: "n4", Process: 1})
			r.away["n4"], r.away["n3"] = true, true
			c.then(r)
			r.settle()
			if n := r.writable(); n != 8 {
				t.Errorf("%d of 8 slots take writes", n)
			}
			if why := r.lacking(); why != "" {
				t.Error(why)
			}
		})
	}
}

// TestSlotsOfANodeThatIsAwayHaveStandIns stops n5 for so long that its slots move to other nodes,
// and then stops n4 briefly. All slots must accept writes. When both are back, the slots are spread
// as before.
func TestSlotsOfANodeThatIsAwayHaveStandIns(t *testing.T) {
	r := newRepairs(t, 3, 5)
	r.settle()
	before := r.state.Ring(DefaultRing).Table.Held()
	r.away["n5"] = true
	r.settle()
	if after := r.state.Ring(DefaultRing).Table.Held(); !maps.Equal(before, after) {
		t.Errorf("slots move while n5 may come back in a moment: %v, before %v", after, before)
	}
	r.do(&clusterpb.UpdateMember{Name: "n5", Away: new(true)})
	r.settle()
	if n := r.state.Ring(DefaultRing).Table.Held()[5]; n > 0 {
		t.Errorf("n5 is away and holds %d slots", n)
	}
	r.away["n4"] = true
	r.settle()
	if n := r.writable(); n != 8 {
		t.Errorf("%d of 8 slots take writes without n4 and n5", n)
	}
	clear(r.away)
	r.settle()
	if n := r.state.Ring(DefaultRing).Table.Held()[5]; n > 0 {
		t.Errorf("n5 got %d slots before it had its samples", n)
	}
	r.do(&clusterpb.UpdateMember{Name: "n5", Away: new(false)})
	r.settle()
	if after := r.state.Ring(DefaultRing).Table.Held(); !maps.Equal(before, after) {
		t.Errorf("the slots are spread as %v, before %v", after, before)
	}
}

// TestANodeThatWasAwayTakesMissingCopiesOnceItCountsAsBack drains n4 and loses n2 while n5 is
// running again but still marked as down. Node n5 must receive the missing replicas once it is
// marked as back.
func TestANodeThatWasAwayTakesMissingCopiesOnceItCountsAsBack(t *testing.T) {
	r := newRepairs(t, 3, 5)
	r.do(&clusterpb.UpdateMember{Name: "n5", Away: new(true)})
	r.settle()
	r.do(&clusterpb.DrainMember{Name: "n4", Process: 1})
	r.do(&clusterpb.RemoveMember{Name: "n2", Force: true})
	r.settle()
	if why, n := r.lacking(), r.state.Ring(DefaultRing).Table.Held()[5]; why != "" || n > 0 {
		t.Errorf("n5 holds %d slots before it counts as back; %s", n, why)
	}
	r.do(&clusterpb.UpdateMember{Name: "n5", Away: new(false)})
	r.settle()
	if why, n := r.lacking(), r.state.Ring(DefaultRing).Table.Held()[5]; why != "" || n == 0 {
		t.Errorf("n5 is back and holds %d slots; %s", n, why)
	}
}

// TestSlotsHaveAsManyCopiesAsPresentNodesAllow randomly stops, drains, restarts, adds and loses
// nodes, marks them as down for a long time, and changes the replication factor. Slots must get as
// many replicas as the running nodes allow.
func TestSlotsHaveAsManyCopiesAsPresentNodesAllow(t *testing.T) {
	testkit.Long(t)
	rapid.Check(t, func(rt *rapid.T) {
		nodes := rapid.IntRange(3, 6).Draw(rt, "nodes")
		r := newRepairs(t, uint32(rapid.IntRange(1, 3).Draw(rt, "replicas")), nodes)
		for range rapid.IntRange(1, 10).Draw(rt, "changes") {
			names := make([]string, 0, nodes)
			for _, m := range r.state.Members() {
				names = append(names, m.GetName())
			}
			name := rapid.SampledFrom(names).Draw(rt, "node")
			switch kind := rapid.IntRange(0, 7).Draw(rt, "kind"); {
			case kind == 0:
				r.apply(&clusterpb.DrainMember{Name: name, Process: 1})
				r.away[name] = true
			case kind == 1:
				r.away[name] = true
			case kind == 2:
				r.apply(&clusterpb.DrainMember{Name: name, Undo: true})
				delete(r.away, name)
			case kind == 6:
				r.apply(&clusterpb.UpdateMember{Name: name, Away: new(r.away[name])})
			case kind == 3 && r.away[name]:
				r.apply(&clusterpb.RemoveMember{Name: name, Force: true})
			case kind == 4 && r.away[name]:
				r.replace(name)
			case kind == 5:
				if nodes++; !slices.Contains(names, fmt.Sprint("n", nodes)) {
					r.join(fmt.Sprint("n", nodes))
				}
			default:
				r.apply(&clusterpb.PutRing{Name: DefaultRing, ReplicationFactor: uint32(rapid.IntRange(1, 3).Draw(rt, "replicas then"))})
			}
			if rapid.Bool().Draw(rt, "settles") {
				r.settle()
				if why := r.lacking(); why != "" {
					rt.Fatal(why)
				}
			}
		}
	})
}
