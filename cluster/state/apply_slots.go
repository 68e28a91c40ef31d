package state

import (
	"errors"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// maxEpochs limits the ended epochs that a ring keeps.
const maxEpochs = 1 << 20

// moveSlots atomically applies a batch of changes to slots' replicas that the leader has planned.
func moveSlots(e *edit, c *clusterpb.MoveSlots) (uint64, *clusterpb.Refusal) {
	old, r := e.existingRing(c.GetRing())
	if r != nil {
		return 0, r
	}
	if m := old.Spec.GetMove(); m.GetCancelled() != 0 { // the leader planned these slot changes before it saw that the move was cancelled
		return 0, Refuse(clusterpb.Refusal_CONFLICT_VERSION, "steps", "ring %s: its move was cancelled at revision %d", old.Spec.GetName(), m.GetCancelled())
	}
	if len(c.GetSteps()) > old.Table.Slots() {
		return 0, Invalid("steps", "%d steps for %d slots", len(c.GetSteps()), old.Table.Slots())
	}
	if old.Table.Ended()+len(c.GetSteps()) > maxEpochs {
		return 0, LimitReached("steps", "ring %s keeps %d ended epochs: they must expire before more slots move", old.Spec.GetName(), old.Table.Ended())
	}
	may := map[ring.Store]bool{}
	for _, n := range e.next.Eligible(old) {
		may[n.Store] = true
	}
	steps := make([]ring.Step, 0, len(c.GetSteps()))
	for _, s := range c.GetSteps() {
		step, r := checkStep(e, old, s, may)
		if r != nil {
			return 0, r
		}
		steps = append(steps, step)
	}
	table, err := old.Table.Apply(steps, e.rev, e.timeMs)
	if errors.Is(err, ring.ErrMoved) {
		return 0, Refuse(clusterpb.Refusal_CONFLICT_VERSION, "steps", "ring %s: %v: plan again", old.Spec.GetName(), err)
	}
	if err != nil {
		return 0, Invalid("steps", "ring %s: %v", old.Spec.GetName(), err)
	}
	next := &Ring{Spec: old.Spec, Table: table}
	moved := next.countSlots(func(_ int, s *ring.Slot) bool { return s.Changed == e.rev })
	if moved > 0 {
		next.Spec = withMovedSteps(old.Spec, moved)
		e.setRing(next)
		e.changed.Rings = true
		e.setStepEvent(old, "slots moved", fmt.Sprintf("%d slots", moved))
	}
	return old.Spec.GetVersion(), nil
}

// checkStep validates a change to one slot's replicas. At most one replica may change, and only to
// an eligible store, but an empty slot may get all its replicas at once. The slot's ended epochs
// must be closed to writes, unless the change restores a missing replica. The slot must not fall
// below its quorum, unless only lost stores leave it. The quorum must be the slot's previous quorum
// or the ring's current quorum.
func checkStep(e *edit, r *Ring, s *clusterpb.SlotStep, may map[ring.Store]bool) (ring.Step, *clusterpb.Refusal) {
	none := ring.Step{}
	slot := int64(s.GetSlot())
	if slot >= int64(r.Table.Slots()) {
		return none, Invalid("steps", "slot %d: ring %s has %d", slot, r.Spec.GetName(), r.Table.Slots())
	}
	old := r.Table.Slot(int(slot))
	if old.Changed != s.GetBase() {
		return none, Refuse(clusterpb.Refusal_CONFLICT_VERSION, "steps", "slot %d, planned at %d, changed at %d: plan again", slot, s.GetBase(), old.Changed)
	}
	if q := int(s.GetQuorum()); q != r.Quorum() && q != old.Quorum {
		return none, Refuse(clusterpb.Refusal_CONFLICT_VERSION, "steps", "slot %d with quorum %d: ring %s has %d now; plan again", slot, s.GetQuorum(), r.Spec.GetName(), r.Quorum())
	}
	var set ring.Set
	come := 0
	for _, n := range s.GetReplicas() {
		st := StoreOf(n)
		next := set.With(st)
		switch {
		case next == set:
			return none, Invalid("steps", "slot %d: the replicas %v are not distinct stores, at most %d", slot, shownReplicas(s.GetReplicas()), ring.MaxReplicas)
		case !old.Replicas.Has(st) && !may[st]:
			return none, Unsafe("steps", "slot %d: store %d is no active node's of ring %s", slot, n, r.Spec.GetName())
		case !old.Replicas.Has(st):
			come++
		}
		set = next
	}
	gone := old.Replicas.Len() + come - set.Len()
	switch {
	case (come > 1 || gone > 1) && old.Replicas.Len() > 0:
		return none, Invalid("steps", "slot %d: one replica may change in a step, not %d", slot, max(come, gone))
	case set.Len() > r.RF() && set.Len() > old.Replicas.Len():
		return none, Invalid("steps", "slot %d: %d replicas in a ring with replication factor %d", slot, set.Len(), r.RF())
	case set.Len() < old.Replicas.Len() && set.Len() < int(s.GetQuorum()) && !onlyLost(&e.next, old.Replicas, set):
		return none, Unsafe("steps", "slot %d would fall below its quorum %d", slot, s.GetQuorum())
	case !r.Table.Settled(int(slot)) && (!e.next.Supports(featurePromptRepair) || !ring.Repairs(old.Replicas, set, e.next.Lost)):
		return none, Unsafe("steps", "slot %d has an epoch that is not closed yet", slot)
	}
	return ring.Step{Slot: int(slot), Replicas: set, Quorum: int(s.GetQuorum()), Base: s.GetBase()}, nil
}

// onlyLost reports whether all stores that leave the slot are lost, in which case they could not
// count towards a write quorum anyway.
func onlyLost(s *State, old, next ring.Set) bool {
	for i := range old.Len() {
		if st := old.At(i); !next.Has(st) && !s.Lost(st) {
			return false
		}
	}
	return true
}

// shownReplicas truncates a replica list for use in an error message.
func shownReplicas[T any](list []T) []T { return list[:min(len(list), ring.MaxReplicas+1)] }

// closeEpochs marks ended epochs as closed, meaning that no new write can start in them. The leader
// determines this from the revisions that members report in their heartbeats.
func closeEpochs(e *edit, c *clusterpb.CloseEpochs) (uint64, *clusterpb.Refusal) {
	old, r := e.ringByID(c.GetRing())
	if r != nil {
		return 0, r
	}
	keys := make([]ring.EpochKey, 0, len(c.GetEpochs()))
	for _, k := range c.GetEpochs() {
		keys = append(keys, ring.EpochKey{Slot: int(k.GetSlot()), To: k.GetTo()})
	}
	before := len(old.Table.Open())
	table := old.Table.Close(keys, e.rev, e.timeMs)
	if closed := before - len(table.Open()); closed > 0 {
		e.setRing(&Ring{Spec: old.Spec, Table: table})
		e.changed.Rings = true
		e.setStepEvent(old, "epochs closed", fmt.Sprintf("%d epochs", closed))
	}
	return old.Spec.GetVersion(), nil
}

// assignTargets records which stores must receive a copy of closed epochs' samples. It also
// drops previously assigned stores that have left the cluster.
func assignTargets(e *edit, c *clusterpb.AssignTargets) (uint64, *clusterpb.Refusal) {
	old, r := e.ringByID(c.GetRing())
	if r != nil {
		return 0, r
	}
	var keys []ring.EpochKey
	var nodes []string
	for _, a := range c.GetEpochs() {
		keys = append(keys, ring.EpochKey{Slot: int(a.GetSlot()), To: a.GetTo()})
		for _, n := range a.GetStores() {
			m := e.next.Holder(StoreOf(n))
			if !Eligible(m) {
				return 0, Unsafe("stores", "store %d is not that of an active node", n)
			}
			if !slices.Contains(nodes, m.GetName()) {
				nodes = append(nodes, m.GetName())
			}
		}
	}
	table := old.Table.SetTargets(keys, func(key int, old []ring.Target) []ring.Target {
		targets := slices.DeleteFunc(slices.Clone(old), func(t ring.Target) bool {
			return e.next.Holder(t.Store) == nil && e.next.Store(t.Store).GetAwaited() == 0
		})
		for _, n := range c.GetEpochs()[key].GetStores() {
			if !slices.ContainsFunc(targets, func(t ring.Target) bool { return t.Store == StoreOf(n) }) {
				targets = append(targets, ring.Target{Store: StoreOf(n), Revision: e.rev})
			}
		}
		return targets
	})
	if table.Sum() != old.Table.Sum() {
		slices.Sort(nodes)
		e.setRing(&Ring{Spec: old.Spec, Table: table})
		e.changed.Rings = true
		e.setEvent("backfill assigned", old.Spec.GetName(), fmt.Sprintf("%s to %s", Plural(len(keys), "epoch"), ShortList(nodes)))
	}
	return old.Spec.GetVersion(), nil
}

// setStepEvent sets the event for a change to slots or epochs, unless the change is part of a
// running slot move. A move records only its start and end, because thousands of small events would
// push more useful events out of the history.
func (e *edit) setStepEvent(r *Ring, action, detail string) {
	if !IsMoveRunning(r.Spec.GetMove()) {
		e.setEvent(action, r.Spec.GetName(), detail)
	}
}

// ringByID looks up a ring by ID and checks the command's expected version.
func (e *edit) ringByID(id uint64) (*Ring, *clusterpb.Refusal) {
	old := e.next.RingByID(id)
	if old == nil {
		return nil, NotFound("there is no ring with the id %d", id)
	}
	return old, e.expect("ring", old.Spec.GetName(), old.Spec.GetVersion())
}
