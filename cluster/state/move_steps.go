package state

import (
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// UrgentSlots returns the slots of a ring that need a new replica immediately, because writes to
// them fail with 503. Either fewer replicas remain than the quorum, or some replicas are missing
// and too many of the remaining replicas are unavailable.
func (s *State) UrgentSlots(r *Ring, absent Absence) map[int]bool {
	urgent, present := map[int]bool{}, s.PresentStores(absent)
	want, lasting := min(r.RF(), len(s.Eligible(r))), s.LastingReplicas(r)
	for i := range r.Table.Slots() {
		slot := r.Table.At(i)
		have := lasting(slot.Replicas)
		if have < slot.Quorum || have < want && present.Count(slot.Replicas, 0) < slot.Quorum {
			urgent[i] = true
		}
	}
	return urgent
}

// TargetNow adjusts the planned replicas of each slot to the stores that can receive slots now, which
// are given in the `may` argument. In place of a member that is down, a slot keeps one of its current
// replicas or gets one of those stores. Full replication takes priority over balance.
func (s *State) TargetNow(r *Ring, target []ring.Set, may map[ring.Store]bool, away func(*clusterpb.Member) bool, plan Planner) []ring.Set {
	stays, gone := map[ring.Store]bool{}, map[ring.Store]bool{}
	var present []ring.Node
	for _, n := range s.Eligible(r) {
		stays[n.Store], gone[n.Store] = true, away(s.Holder(n.Store))
		if may[n.Store] {
			present = append(present, n)
		}
	}
	out := make([]ring.Set, len(target))
	for i, want := range target {
		now := r.Table.At(i).Replicas
		var next ring.Set
		fill := func(from ring.Set, fits func(ring.Store) bool) {
			for k := range from.Len() {
				if st := from.At(k); next.Len() < want.Len() && fits(st) {
					next = next.With(st)
				}
			}
		}
		fill(want, func(st ring.Store) bool { return now.Has(st) || may[st] })
		fill(want, func(st ring.Store) bool { return !gone[st] }) // keep a planned store that is running, since it may soon be able to receive slots
		fill(now, func(st ring.Store) bool { return stays[st] && !gone[st] })
		fill(now, func(st ring.Store) bool { return stays[st] })
		if next.Len() < want.Len() && slices.ContainsFunc(present, func(n ring.Node) bool { return !next.Has(n.Store) }) {
			fill(plan(r, present)[i], func(ring.Store) bool { return true })
		}
		if now.Len() > 0 { // pad with planned stores that are down; skip an empty slot, which must get all its replicas in one step
			fill(want, func(ring.Store) bool { return true })
		}
		out[i] = next
	}
	return out
}

// NextMoveSteps returns the next replica changes that bring the slots closer to their planned
// replicas. It omits changes that give a slot to a store that is not in the `may` argument, the stores
// that can receive slots now. It also omits changes that remove a replica without replacing it, unless
// that replica's store is lost, so members keep their slots if the ring has too few nodes.
func NextMoveSteps(st *State, r *Ring, target []ring.Set, may map[ring.Store]bool) []ring.Step {
	var lost []ring.Store
	for held := range r.Table.Held() {
		if st.Lost(held) {
			lost = append(lost, held)
		}
	}
	steps := ring.NextSteps(r.Table, target, r.Quorum(), lost...)
	return slices.DeleteFunc(steps, func(s ring.Step) bool {
		old := r.Table.At(s.Slot).Replicas
		if s.Replicas.Len() < min(old.Len(), r.RF()) && !onlyLost(st, old, s.Replicas) {
			return true
		}
		for i := range s.Replicas.Len() {
			if to := s.Replicas.At(i); !old.Has(to) && !may[to] {
				return true
			}
		}
		return false
	})
}

// MoveCommand returns the MoveSlots command for the given steps.
func MoveCommand(r *Ring, steps []ring.Step) *clusterpb.Command {
	move := &clusterpb.MoveSlots{Ring: r.Spec.GetId(), Steps: make([]*clusterpb.SlotStep, 0, len(steps))}
	for _, s := range steps {
		step := &clusterpb.SlotStep{Slot: uint32(s.Slot), Quorum: uint32(s.Quorum), Base: s.Base, Replicas: numbersOf(s.Replicas)}
		move.Steps = append(move.Steps, step)
	}
	return &clusterpb.Command{Change: &clusterpb.Command_MoveSlots{MoveSlots: move}}
}

// Planner is a function that returns the replicas that each slot should have if the ring consists
// of the given nodes.
type Planner func(r *Ring, nodes []ring.Node) []ring.Set

// PlanSlots computes the replicas that each slot should have, starting from the ring's current slot
// table. It is a Planner.
func PlanSlots(r *Ring, nodes []ring.Node) []ring.Set { return ring.Plan(r.Table, nodes, r.RF()) }
