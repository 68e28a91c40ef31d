package state

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// removeMember removes a member and its store. With force, which declares the node permanently
// gone, its slots lose that replica immediately. Ended epochs still list the store, so that reads
// can detect incomplete results.
func removeMember(e *edit, c *clusterpb.RemoveMember) (uint64, *clusterpb.Refusal) {
	m, r := e.member(c.GetName())
	if r != nil {
		return 0, r
	}
	if !c.GetForce() && m.GetState() != clusterpb.MemberState_REMOVING {
		return 0, Unsafe("", "the removal of %s has not begun: its slots and its data have to leave it first", m.GetName())
	}
	if r := checkLeave(e, m, c.GetForce()); r != nil {
		return 0, r
	}
	if !c.GetForce() {
		if r := checkEmpty(e, m); r != nil {
			return 0, r
		}
	}
	slots := 0
	for _, old := range e.next.Rings() {
		n, r := leaveRing(e, old, m)
		if r != nil {
			return 0, r
		}
		slots += n
	}
	store, copying := e.next.Store(StoreOf(m.GetStore())), e.next.Supports(featureCopying)
	emptied := store.GetEmptied() != 0 && (!copying || !c.GetForce()) // a forced removal may interrupt the copying, so the store's data does not count as handed over
	switch {
	case !emptied:
		e.markStoreLost(m.GetStore())
	case copying && e.next.BucketIsEnough(StoreOf(m.GetStore())):
		next := copyOf(store)
		next.BucketIsEnough = true
		e.setStore(next)
	}
	e.dropMember(m, c.GetForce())
	e.changed.Members, e.changed.Rings = true, true
	detail := fmt.Sprintf("store %d left %d slots", m.GetStore(), slots)
	if emptied {
		detail = fmt.Sprintf("store %d is %s", m.GetStore(), e.next.eventLocation(StoreOf(m.GetStore())))
	} else if c.GetForce() {
		detail = fmt.Sprintf("by force: store %d is lost, with its part of %d slots", m.GetStore(), slots)
	}
	e.setEvent("member removed", m.GetName(), detail)
	return 0, nil
}

func checkLeave(e *edit, m *clusterpb.Member, force bool) *clusterpb.Refusal {
	others := 0
	for _, o := range e.next.members {
		if o != m && Eligible(o) {
			others++
		}
	}
	if len(e.next.members) == 1 || Eligible(m) && others == 0 {
		return Unsafe("", "%s is the last node: stop it instead, its data stays in its directory", m.GetName())
	}
	for _, r := range e.next.Rings() {
		list := r.Spec.GetNodes()
		if len(list) == 1 && list[0] == m.GetName() {
			return Unsafe("", "ring %s is on %s alone: give it other nodes first, `muster ring set %s --nodes ...`", r.Spec.GetName(), m.GetName(), r.Spec.GetName())
		}
		if force || !inList(r, m.GetName()) || !Eligible(m) {
			continue
		}
		others := slices.DeleteFunc(e.next.Eligible(r), func(n ring.Node) bool { return n.Store == StoreOf(m.GetStore()) })
		if n := len(others); n < r.RF() {
			return Unsafe("", "ring %s would have %s for %s: lower its replication factor first, `muster ring set %s --replication-factor %d`, or, if %s is gone for good, use --force", r.Spec.GetName(), Plural(n, "node"), Plural(r.RF(), "replica"), r.Spec.GetName(), max(n, 1), m.GetName())
		}
	}
	return nil
}

// checkEmpty refuses to remove a member whose store still holds slots, or held slots in past epochs
// and has not handed over that data yet.
func checkEmpty(e *edit, m *clusterpb.Member) *clusterpb.Refusal {
	st := StoreOf(m.GetStore())
	for _, r := range e.next.AllRings() {
		if n := r.Table.Held()[st]; n > 0 {
			return Unsafe("", "%s holds %d slots of ring %s still", m.GetName(), n, r.Spec.GetName())
		}
		if e.next.Store(st).GetEmptied() != 0 {
			continue
		}
		for ep := range r.Table.Past() {
			if ep.Replicas.Has(st) || slices.ContainsFunc(ep.Targets, func(t ring.Target) bool { return t.Store == st }) {
				return Unsafe("", "%s held slots of ring %s until revision %d, reads may ask for that time, and nobody else answers yet", m.GetName(), r.Spec.GetName(), ep.To)
			}
		}
	}
	return nil
}

// leaveRing removes the member from the ring's node list and its store from all slots. It returns
// the number of affected slots.
func leaveRing(e *edit, old *Ring, m *clusterpb.Member) (int, *clusterpb.Refusal) {
	st := StoreOf(m.GetStore())
	var steps []ring.Step
	for i := range old.Table.Slots() {
		if s := old.Table.At(i); s.Replicas.Has(st) {
			steps = append(steps, ring.Step{Slot: i, Replicas: s.Replicas.Without(st), Quorum: s.Quorum, Base: s.Changed})
		}
	}
	listed := slices.Contains(old.Spec.GetNodes(), m.GetName())
	if len(steps) == 0 && !listed {
		return 0, nil
	}
	next := &Ring{Spec: copyOf(old.Spec), Table: old.Table}
	if listed {
		next.Spec.Nodes = slices.DeleteFunc(next.Spec.Nodes, func(n string) bool { return n == m.GetName() })
		next.Spec.Version = e.rev
	}
	table, err := old.Table.Apply(steps, e.rev, e.timeMs)
	if err != nil {
		return 0, Unsafe("", "ring %s: %v", old.Spec.GetName(), err)
	}
	next.Table = table
	e.setRing(next)
	return len(steps), nil
}

func (e *edit) dropMember(m *clusterpb.Member, forced bool) {
	dropEvaluator(e, m.GetName())
	i, found := findMember(e.next.members, m.GetName())
	if !found {
		return
	}
	subtractHash(e, kindMember, e.next.members[i])
	e.addFieldChanges("member", m.GetName(), memberEventFields(m), nil)
	e.next.members = withoutObjectAt(e.next.members, i)

	gone := &clusterpb.RemovedMember{
		Name: m.GetName(), Incarnation: m.GetIncarnation(),
		Revision: e.rev, TimeMs: e.timeMs, Forced: forced, Actor: Truncate(e.cmd.GetActor(), maxActor),
	}
	e.forgetRemoved(m.GetName())
	i, _ = findRemoved(e.next.removed, m.GetName())
	addHash(e, kindRemoved, gone)
	e.next.removed = withObjectAt(e.next.removed, i, false, gone)
	for len(e.next.removed) > maxRemoved {
		oldest := slices.MinFunc(e.next.removed, func(a, b *clusterpb.RemovedMember) int {
			return cmp.Compare(a.GetRevision(), b.GetRevision())
		})
		e.forgetRemoved(oldest.GetName())
	}
}

// forgetRemoved deletes the removal record for a member name.
func (e *edit) forgetRemoved(name string) {
	if i, found := findRemoved(e.next.removed, name); found {
		subtractHash(e, kindRemoved, e.next.removed[i])
		e.next.removed = withoutObjectAt(e.next.removed, i)
	}
}

// inList reports whether the ring may use the node: its node list is empty or contains the node.
func inList(r *Ring, node string) bool {
	list := r.Spec.GetNodes()
	return len(list) == 0 || slices.Contains(list, node)
}

// beginRemoval begins the removal of a member, or cancels it.
func beginRemoval(e *edit, c *clusterpb.BeginRemoval) (uint64, *clusterpb.Refusal) {
	old, r := e.member(c.GetName())
	if r != nil {
		return 0, r
	}
	if c.GetCancel() {
		return cancelRemoval(e, old)
	}
	next := copyOf(old)
	if old.GetState() == clusterpb.MemberState_REMOVING {
		// For a removal in progress, repeating the command can only enable the BucketIsEnough
		// option.
		next.Departure.BucketIsEnough = old.GetDeparture().GetBucketIsEnough() || c.GetBucketIsEnough()
		return e.replaceMember(old, next, "member removal", "the bucket is enough")
	}
	if r := checkLeave(e, old, false); r != nil {
		return 0, r
	}
	next.State, next.Departure = clusterpb.MemberState_REMOVING, e.departure(c.GetReason())
	next.Departure.BucketIsEnough = c.GetBucketIsEnough()
	detail := fmt.Sprintf("%d slots to move", e.next.StoreUse(StoreOf(old.GetStore())).Slots)
	if c.GetBucketIsEnough() {
		detail += ", the bucket is enough"
	}
	return e.replaceMember(old, next, "member removal begun", detail)
}

// cancelRemoval returns a departing member to service. Other members no longer keep copies of its
// store's data, and it receives slots like a newly joined node.
func cancelRemoval(e *edit, old *clusterpb.Member) (uint64, *clusterpb.Refusal) {
	if old.GetState() != clusterpb.MemberState_REMOVING {
		return old.GetVersion(), nil
	}
	e.endCustody(old.GetStore())
	next := copyOf(old)
	next.State, next.Departure = clusterpb.MemberState_JOINING, nil
	if old.GetActivated() != 0 {
		next.State, next.Activated = clusterpb.MemberState_ACTIVE, e.rev
	}
	return e.replaceMember(old, next, "member removal cancelled", "")
}
