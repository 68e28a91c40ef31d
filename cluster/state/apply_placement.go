package state

import (
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// placementField is the name, used in refusals, of the PutRing field in which the leader assigns a
// new ring's slots to stores.
const placementField = "placement"

// PlanPlacement plans the slots of each ring that the command creates and writes the placement into
// the command. It clears the placement for rings that already exist. The leader calls it before
// committing the command. Apply never plans, so releases with different planners compute the same
// table.
func (s *State) PlanPlacement(cmd *clusterpb.Command) {
	for _, put := range ringsIn(cmd) {
		s.planRing(put)
	}
}

// ringsIn returns the rings that a command may create.
func ringsIn(cmd *clusterpb.Command) []*clusterpb.PutRing {
	if put := cmd.GetPutRing(); put != nil {
		return []*clusterpb.PutRing{put}
	}
	var out []*clusterpb.PutRing
	for _, r := range slices.Concat(cmd.GetRestoreState().GetRings(), cmd.GetPutRings().GetRings()) {
		if r.GetRing() != nil && !r.GetDelete() {
			out = append(out, r.GetRing())
		}
	}
	return out
}

func (s *State) planRing(put *clusterpb.PutRing) {
	put.Placement = nil
	if s.cluster == nil || s.Ring(put.GetName()) != nil || s.checkRing(put) != nil {
		return
	}
	r := &Ring{Spec: specOfRing(put, 0)}
	empty, err := ring.Empty(slotsOf(put), r.Quorum(), 0, 0)
	if err != nil {
		return // Apply will refuse the command with a reason
	}
	for slot, set := range ring.Plan(empty, s.Eligible(r), r.RF()) {
		if set.Len() > 0 {
			put.Placement = append(put.Placement, placementStep(slot, s.revision, set))
		}
	}
}

// LeaveOut removes the members that the callback reports as down from a command's slot assignments
// for new rings. The leader later adds the missing replicas: on other nodes immediately, and on
// these members when they return.
func (s *State) LeaveOut(cmd *clusterpb.Command, away func(*clusterpb.Member) bool) {
	gone := map[uint32]bool{}
	for _, m := range s.Members() {
		gone[m.GetStore()] = away(m)
	}
	for _, put := range ringsIn(cmd) {
		for _, p := range put.GetPlacement() {
			p.Replicas = slices.DeleteFunc(p.Replicas, func(store uint32) bool { return gone[store] })
		}
		put.Placement = slices.DeleteFunc(put.Placement, func(p *clusterpb.SlotStep) bool { return len(p.GetReplicas()) == 0 })
	}
}

func placementStep(slot int, planned uint64, set ring.Set) *clusterpb.SlotStep {
	return &clusterpb.SlotStep{Slot: uint32(slot), Base: planned, Replicas: numbersOf(set)}
}

// placeAllOn returns a placement that puts every slot on one store.
func placeAllOn(st ring.Store, slots int, rev uint64) []*clusterpb.SlotStep {
	out := make([]*clusterpb.SlotStep, slots)
	for i := range out {
		out[i] = placementStep(i, rev, ring.SetOf(st))
	}
	return out
}

// applyPlacement assigns the slots of a new ring according to the command's placement. Slots that
// the placement omits stay empty until the leader moves them.
func applyPlacement(e *edit, r *Ring, placement []*clusterpb.SlotStep) *clusterpb.Refusal {
	if len(placement) > r.Table.Slots() {
		return Invalid(placementField, "%d slots are placed, ring %s has %d", len(placement), r.Spec.GetName(), r.Table.Slots())
	}
	newest, may := uint64(0), map[ring.Store]bool{}
	for _, n := range e.next.Eligible(r) {
		may[n.Store] = true
		newest = max(newest, e.next.Holder(n.Store).GetActivated())
	}
	steps := make([]ring.Step, 0, len(placement))
	for _, p := range placement {
		if p.GetBase() < newest {
			// A node became active after the slots were planned. Accepting the plan would leave that node without
			// slots, because slots move automatically only to nodes that join after the ring was created.
			return refuseStalePlacement("ring %s was planned at %d, a node became active at %d: ask again", r.Spec.GetName(), p.GetBase(), newest)
		}
		set, refusal := checkPlaced(r, p, may)
		if refusal != nil {
			return refusal
		}
		steps = append(steps, ring.Step{Slot: int(p.GetSlot()), Replicas: set, Quorum: r.Quorum(), Base: e.rev})
	}
	table, err := r.Table.Apply(steps, e.rev, e.timeMs)
	if err != nil {
		return Invalid(placementField, "place ring %s: %v", r.Spec.GetName(), err)
	}
	r.Table = table
	return nil
}

// checkPlaced checks that a slot's replicas are distinct eligible stores and do not exceed the
// replication factor.
func checkPlaced(r *Ring, p *clusterpb.SlotStep, may map[ring.Store]bool) (ring.Set, *clusterpb.Refusal) {
	var set ring.Set
	switch {
	case int64(p.GetSlot()) >= int64(r.Table.Slots()):
		return set, Invalid(placementField, "slot %d: ring %s has %d", p.GetSlot(), r.Spec.GetName(), r.Table.Slots())
	case len(p.GetReplicas()) > r.RF():
		return set, Invalid(placementField, "slot %d: %d replicas in a ring with replication factor %d", p.GetSlot(), len(p.GetReplicas()), r.RF())
	}
	for _, n := range p.GetReplicas() {
		st := StoreOf(n)
		next := set.With(st)
		switch {
		case next == set:
			return set, Invalid(placementField, "slot %d: the replicas %v are not distinct stores", p.GetSlot(), shownReplicas(p.GetReplicas()))
		case !may[st]:
			return set, refuseStalePlacement("slot %d: store %d is no active node's of ring %s: ask again", p.GetSlot(), n, r.Spec.GetName())
		}
		set = next
	}
	return set, nil
}

// refuseStalePlacement returns the refusal for a new ring's slot assignment that became outdated
// between planning and commit.
func refuseStalePlacement(format string, args ...any) *clusterpb.Refusal {
	return Refuse(clusterpb.Refusal_CONFLICT_VERSION, placementField, format, args...)
}

// isStalePlacement reports whether a refusal can be fixed by planning a new ring's slots again.
// Such a refusal is not recorded as the request's result.
func isStalePlacement(r *clusterpb.Refusal) bool {
	return r.GetKind() == clusterpb.Refusal_CONFLICT_VERSION && r.GetField() == placementField
}

// maxPlacementTries is how many times a new ring is planned before giving up. The membership rarely
// changes between planning and commit.
const maxPlacementTries = 3

// CommitWithPlacement commits a command. If the command creates a ring, it first assigns the ring's
// slots to stores based on the newest state, and retries if the membership changed before the
// commit.
func CommitWithPlacement(cmd *clusterpb.Command, newest func() (*State, error), commit func() (Result, error)) (Result, error) {
	if len(ringsIn(cmd)) == 0 {
		return commit()
	}
	for try := 1; ; try++ {
		st, err := newest()
		if err != nil {
			return Result{}, err
		}
		st.PlanPlacement(cmd)
		res, err := commit()
		if err != nil || !isStalePlacement(res.Refusal) || try == maxPlacementTries {
			return res, err
		}
	}
}

// slotsOf returns the number of slots for a new ring.
func slotsOf(c *clusterpb.PutRing) int {
	if c.GetSlots() == 0 {
		return DefaultSlots
	}
	return int(c.GetSlots())
}

// specOfRing returns the spec of a new ring.
func specOfRing(c *clusterpb.PutRing, rev uint64) *clusterpb.Ring {
	return &clusterpb.Ring{
		Name: c.GetName(), Id: rev, Tenants: slices.Clone(c.GetTenants()),
		ReplicationFactor: c.GetReplicationFactor(), WriteQuorum: c.GetWriteQuorum(),
		Nodes: slices.Clone(c.GetNodes()), Version: rev,
	}
}
