package state

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxCustodians limits the custodians of one store: the current one, and others that are
// taking over.
const maxCustodians = 4

// setCustodians names the custodians of a store whose node is being removed or has left, or that
// was lost. A new custodian counts from this revision on, once it has received everything: from the
// store's node, or from the other replicas of what was lost.
func setCustodians(e *edit, c *clusterpb.SetCustodians) (uint64, *clusterpb.Refusal) {
	old, r := e.next.leavingStore(c.GetStore())
	if r != nil {
		return 0, r
	}
	if !slices.Equal(old.GetCustodians(), c.GetWere()) {
		return 0, Refuse(clusterpb.Refusal_CONFLICT_VERSION, "were", "store %d has the custodians %v, not %v: look again", old.GetNumber(), old.GetCustodians(), shownReplicas(c.GetWere()))
	}
	if n := len(c.GetCustodians()); n > maxCustodians {
		return 0, Invalid("custodians", "%d custodians: at most %d", n, maxCustodians)
	}
	next := copyOf(old)
	next.Custodians, next.Custody = nil, nil
	for _, n := range c.GetCustodians() {
		since, known := e.next.Custody(StoreOf(old.GetNumber()), StoreOf(n))
		if !known {
			since = e.rev
			if r := checkCustodian(e, n, old); r != nil {
				return 0, r
			}
		}
		if slices.Contains(next.Custodians, n) {
			return 0, Invalid("custodians", "store %d is named twice", n)
		}
		next.Custodians, next.Custody = append(next.Custodians, n), append(next.Custody, since)
	}
	n := StoreOf(old.GetNumber())
	if len(next.Custodians) == 0 && e.next.Holder(n) == nil && !old.GetInBucket() && old.GetLost() == 0 && e.next.StoreUse(n).Past && !e.next.Supports(Backfill) {
		return 0, Unsafe("custodians", "store %d left the cluster and reads may still ask for it: it needs a custodian", old.GetNumber())
	}
	if slices.Equal(next.Custodians, old.Custodians) {
		return 0, nil
	}
	if !containsAll(next.Custodians, old.Custodians) {
		recheckEmptied(e, next)
	}
	e.setStore(next)
	e.changed.Members = true
	e.setEvent("custodian named", old.GetNode(), fmt.Sprintf("store %d is %s", old.GetNumber(), e.next.custodianText(next)))
	return 0, nil
}

// recheckEmptied makes a member that is being removed check again that its store has
// nothing that is nowhere else. After a custodian is gone, only this member can find out
// whether another one has everything.
func recheckEmptied(e *edit, st *clusterpb.Store) {
	if e.next.Holder(StoreOf(st.GetNumber())) != nil {
		st.Emptied = 0
	}
}

func containsAll(list, of []uint32) bool {
	return !slices.ContainsFunc(of, func(n uint32) bool { return !slices.Contains(list, n) })
}

// custodianText names the custodians for an event.
func (s *memberSet) custodianText(st *clusterpb.Store) string {
	if len(st.GetCustodians()) == 0 {
		return "given to nobody"
	}
	names := make([]string, 0, len(st.GetCustodians()))
	for _, n := range st.GetCustodians() {
		names = append(names, s.Store(StoreOf(n)).GetNode())
	}
	return "given to " + strings.Join(names, ", ")
}

// leavingStore returns a store whose node is being removed, or left after it was emptied. Replicas
// that heal give a lost store custodians, too.
func (s *State) leavingStore(number uint32) (*clusterpb.Store, *clusterpb.Refusal) {
	st := s.Store(StoreOf(number))
	m := s.Holder(StoreOf(number))
	switch {
	case st == nil:
		return nil, NotFound("there is no store %d", number)
	case st.GetLost() != 0 && !s.Supports(Healing):
		return nil, Unsafe("store", "store %d of %s was given up at revision %d", number, st.GetNode(), st.GetLost())
	case m != nil && m.GetState() != clusterpb.MemberState_REMOVING:
		return nil, Unsafe("store", "%s, which has store %d, is not being removed", m.GetName(), number)
	}
	return st, nil
}

// checkCustodian wants a custodian to be an active member with another store.
func checkCustodian(e *edit, number uint32, of *clusterpb.Store) *clusterpb.Refusal {
	m := e.next.Holder(StoreOf(number))
	if m == nil || m.GetState() != clusterpb.MemberState_ACTIVE || number == of.GetNumber() {
		return Unsafe("custodians", "store %d is no active node's other than %s", number, of.GetNode())
	}
	return nil
}

// emptyStore notes that a node which is being removed has cut its heads and shipped its blocks,
// and that no sample can arrive any more. Before cluster version 5 a custodian or the bucket must
// have the blocks; from then on the leader waits for the backfill before it removes the node.
func emptyStore(e *edit, c *clusterpb.EmptyStore) (uint64, *clusterpb.Refusal) {
	old, r := e.next.leavingStore(c.GetStore())
	if r != nil {
		return 0, r
	}
	n := StoreOf(c.GetStore())
	d := e.next.StoreUse(n)
	switch {
	case e.next.Holder(n) == nil:
		return 0, Unsafe("store", "store %d has left already", c.GetStore())
	case d.Slots > 0:
		return 0, Unsafe("store", "store %d holds %d slots of ring %s", c.GetStore(), d.Slots, d.Ring)
	case d.Open > 0:
		return 0, Unsafe("store", "store %d has %d epochs in ring %s that are not closed", c.GetStore(), d.Open, d.Ring)
	case len(old.GetCustodians()) == 0 && !c.GetInBucket() && !e.next.Supports(Backfill):
		return 0, Unsafe("store", "store %d has no custodian and is not in the bucket", c.GetStore())
	}
	if kept := e.next.StoresKeptBy(n); len(kept) > 0 {
		return 0, Unsafe("store", "store %d still keeps the blocks of store %d of %s", c.GetStore(), kept[0].GetNumber(), kept[0].GetNode())
	}
	if old.GetEmptied() != 0 && old.GetInBucket() == c.GetInBucket() {
		return 0, nil
	}
	next := copyOf(old)
	next.Emptied, next.InBucket = e.rev, c.GetInBucket()
	e.setStore(next)
	e.changed.Members = true
	kept := e.next.custodianText(next)
	if e.next.Supports(Backfill) {
		kept = "ready for the backfill"
	}
	e.setEvent("store emptied", old.GetNode(), fmt.Sprintf("store %d: %s, in the bucket: %v", c.GetStore(), kept, c.GetInBucket()))
	return 0, nil
}

// endCustody makes a store its node's own again, because the node stays after all. It may
// receive samples that no custodian has.
func (e *edit) endCustody(number uint32) {
	old := e.next.Store(StoreOf(number))
	if old == nil || len(old.GetCustodians()) == 0 && old.GetEmptied() == 0 {
		return
	}
	next := copyOf(old)
	clearCustody(next)
	e.setStore(next)
	e.changed.Members = true
}

// clearCustody notes that only the store's node answers for it.
func clearCustody(st *clusterpb.Store) {
	st.Custodians, st.Custody, st.Emptied, st.InBucket = nil, nil, 0, false
}

// removeCustodian removes a lost store from the custodians of others. What it alone kept
// is lost too, unless the bucket or the store's own node still has it.
func removeCustodian(e *edit, number uint32) {
	for _, old := range e.next.StoresKeptBy(StoreOf(number)) {
		next := copyOf(old)
		i := slices.Index(next.Custodians, number)
		next.Custodians = slices.Delete(next.Custodians, i, i+1)
		if i < len(next.Custody) {
			next.Custody = slices.Delete(next.Custody, i, i+1)
		}
		gone := len(next.Custodians) == 0 && !next.GetInBucket()
		if gone {
			next.Emptied = 0
		}
		recheckEmptied(e, next)
		e.setStore(next)
		if gone && e.next.Holder(StoreOf(next.GetNumber())) == nil {
			e.markStoreLost(next.GetNumber())
		}
	}
}
