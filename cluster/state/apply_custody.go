package state

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxCustodians is the maximum number of custodians (members that keep a copy of a departing
// store's data) per store, including custodians that are still copying.
const maxCustodians = 4

// setCustodians sets the custodians of a store that is being removed, has been removed, or was
// lost. Custodians are members that keep a copy of the store's data. A new custodian is recorded
// with this revision, and can serve the data once it has received all of it from the store's node
// or, for a lost store, from the other replicas.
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
	if len(next.Custodians) == 0 && e.next.Holder(n) == nil && !old.GetInBucket() && old.GetLost() == 0 && e.next.StoreUse(n).Past && !e.next.Supports(featureCopying) {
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

// recheckEmptied clears a departing store's Emptied field, so that its member checks again that all
// its data exists elsewhere. When a member that kept a copy (a custodian) is gone, only the
// departing member can verify that another copy is complete.
func recheckEmptied(e *edit, st *clusterpb.Store) {
	if e.next.Holder(StoreOf(st.GetNumber())) != nil {
		st.Emptied = 0
	}
}

func containsAll(list, of []uint32) bool {
	return !slices.ContainsFunc(of, func(n uint32) bool { return !slices.Contains(list, n) })
}

// custodianText formats the names of the nodes that keep a copy of a store's data, for an event.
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

// leavingStore looks up a store whose data may be handed to other members: its node is being
// removed, or was removed after handing over its data. If the cluster version enables Healing, lost
// stores qualify too. Any other store is refused.
func (s *State) leavingStore(number uint32) (*clusterpb.Store, *clusterpb.Refusal) {
	st := s.Store(StoreOf(number))
	m := s.Holder(StoreOf(number))
	switch {
	case st == nil:
		return nil, NotFound("there is no store %d", number)
	case st.GetLost() != 0 && !s.Supports(featureHealing):
		return nil, Unsafe("store", "store %d of %s was given up at revision %d", number, st.GetNode(), st.GetLost())
	case m != nil && m.GetState() != clusterpb.MemberState_REMOVING:
		return nil, Unsafe("store", "%s, which has store %d, is not being removed", m.GetName(), number)
	}
	return st, nil
}

// checkCustodian checks that the member chosen to keep a copy of a store's data is active and is
// not the store's own node.
func checkCustodian(e *edit, number uint32, of *clusterpb.Store) *clusterpb.Refusal {
	m := e.next.Holder(StoreOf(number))
	if m == nil || m.GetState() != clusterpb.MemberState_ACTIVE || number == of.GetNumber() {
		return Unsafe("custodians", "store %d is no active node's other than %s", number, of.GetNode())
	}
	return nil
}

// emptyStore records that a departing node has compacted its heads into blocks, has uploaded them,
// and can receive no more samples. Before cluster version 5, another member (a custodian) or the
// bucket must have the blocks. From version 5, the leader waits for the copying before it removes
// the node.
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
	case len(old.GetCustodians()) == 0 && !c.GetInBucket() && !e.next.Supports(featureCopying):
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
	if e.next.Supports(featureCopying) {
		kept = "ready for the backfill"
	}
	e.setEvent("store emptied", old.GetNode(), fmt.Sprintf("store %d: %s, in the bucket: %v", c.GetStore(), kept, c.GetInBucket()))
	return 0, nil
}

// endCustody undoes the handover of a store's data to other members (custodians) when its removal
// is cancelled, because the store may now receive samples that their copies do not have.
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

// clearCustody erases the record that a store's data was handed over to other members or to the
// bucket, so that only the store's own node serves the data.
func clearCustody(st *clusterpb.Store) {
	st.Custodians, st.Custody, st.Emptied, st.InBucket = nil, nil, 0, false
}

// removeCustodian records that a lost store no longer keeps copies of other stores' data. A store
// whose only copy it kept becomes lost too, unless the bucket or its own node still has its data.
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
