package state

import (
	"cmp"
	"fmt"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Absence is a function that returns why a member counts as unavailable, as a phrase such as "is
// draining", or "" if the member is available.
type Absence func(*clusterpb.Member) string

// OrElse returns an Absence that treats a member as unavailable if either a or b does.
func (a Absence) OrElse(b Absence) Absence {
	return func(m *clusterpb.Member) string { return cmp.Or(a(m), b(m)) }
}

// Draining is an Absence that treats draining members as unavailable. It needs no health reports.
func Draining(m *clusterpb.Member) string {
	if m.GetState() == clusterpb.MemberState_DRAINING {
		return "is draining"
	}
	return ""
}

// shortfall describes the slots of a ring that have too few available replicas for a write quorum.
type shortfall struct {
	ring *Ring
	// The `slots` field counts the slots without a write quorum. For the worst of these slots, `have` is
	// the number of available replicas and `need` is the write quorum.
	slots, have, need int
	// missing lists the unavailable replicas, each with the reason.
	missing []string
}

// shortfallWithout returns the slots that would lose their write quorum if the given member were
// unavailable too, for the first ring that has such slots. It returns nil if there are none.
func (s *State) shortfallWithout(gone *clusterpb.Member, absent Absence) *shortfall {
	st, present := StoreOf(gone.GetStore()), s.PresentStores(absent)
	for _, r := range s.Rings() {
		f := shortfall{ring: r}
		seen := map[ring.Store]bool{}
		for i := range r.Table.Slots() {
			slot := r.Table.At(i)
			if !slot.Replicas.Has(st) {
				continue
			}
			have := present.Count(slot.Replicas, st)
			if have >= slot.Quorum {
				continue
			}
			if f.slots++; f.slots == 1 || have-slot.Quorum < f.have-f.need {
				f.have, f.need = have, slot.Quorum
			}
			f.addMissing(s, slot.Replicas, st, absent, seen)
		}
		if f.slots > 0 {
			return &f
		}
	}
	return nil
}

// PresentStores records, by store number, whether the store's member is available. It avoids
// checking a member once per slot.
type PresentStores []bool

// PresentStores returns which stores belong to members that the given callback does not report as
// unavailable.
func (s *State) PresentStores(absent Absence) PresentStores {
	last := uint32(0)
	for _, m := range s.members {
		last = max(last, m.GetStore())
	}
	p := make(PresentStores, last+1)
	for _, m := range s.members {
		p[m.GetStore()] = absent(m) == ""
	}
	return p
}

// Count returns the number of available replicas, not counting the store given as the second
// argument.
func (p PresentStores) Count(replicas ring.Set, without ring.Store) int {
	have := 0
	for i := range replicas.Len() {
		if st := replicas.At(i); st != without && int(st) < len(p) && p[st] {
			have++
		}
	}
	return have
}

// addMissing records the unavailable replicas of a slot.
func (f *shortfall) addMissing(s *State, replicas ring.Set, without ring.Store, absent Absence, seen map[ring.Store]bool) {
	for i := range replicas.Len() {
		st := replicas.At(i)
		if st == without || seen[st] {
			continue
		}
		seen[st] = true
		if m := s.Holder(st); m == nil {
			f.missing = append(f.missing, fmt.Sprintf("store %d is lost", st))
		} else if why := absent(m); why != "" {
			f.missing = append(f.missing, m.GetName()+" "+why)
		}
	}
}

// CheckRemoval refuses to start a removal if too many of the nodes that would receive the member's
// slots are unavailable.
func (s *State) CheckRemoval(m *clusterpb.Member, absent Absence) *clusterpb.Refusal {
	for _, r := range s.Rings() {
		if r.Table.Held()[StoreOf(m.GetStore())] == 0 {
			continue
		}
		var missing []string
		there := 0
		for _, node := range s.Eligible(r) {
			o := s.Holder(node.Store)
			if o.GetName() == m.GetName() {
				continue
			}
			if why := absent(o); why != "" {
				missing = append(missing, o.GetName()+" "+why)
			} else {
				there++
			}
		}
		if there < r.RF() && there+len(missing) >= r.RF() { // if the ring has too few nodes in total, Apply refuses the removal
			return Unsafe("", "the slots of ring %s need %d nodes besides %s, but only %d are available: %s; bring them back first",
				r.Spec.GetName(), r.RF(), m.GetName(), there, missingNodesText(missing))
		}
	}
	return nil
}

// CheckDrain refuses a drain that would leave a slot with fewer available replicas than a
// write needs.
func (s *State) CheckDrain(m *clusterpb.Member, absent Absence) *clusterpb.Refusal {
	f := s.shortfallWithout(m, absent)
	if f == nil {
		return nil
	}
	if f.ring.RF() == 1 {
		return Unsafe("", "ring %s has one replica of each slot: without %s writes to %d of %d slots get 503; raise its replication factor, or stop the node without draining it",
			f.ring.Spec.GetName(), m.GetName(), f.slots, f.ring.Table.Slots())
	}
	return Unsafe("", "without %s %d of %d slots of ring %s would have %d of the %d replicas that a write needs: %s; bring them back first",
		m.GetName(), f.slots, f.ring.Table.Slots(), f.ring.Spec.GetName(), f.have, f.need, missingNodesText(f.missing))
}

// missingNodesText formats a list of missing replicas, with a fixed phrase for the empty list.
func missingNodesText(list []string) string {
	if len(list) == 0 {
		return "nobody else holds them"
	}
	return ShortList(list)
}
