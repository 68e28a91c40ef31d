package state

import (
	"cmp"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Absence says why a member does not count as available, in words that follow its name;
// "" if it does.
type Absence func(*clusterpb.Member) string

// RecentContact is how recently the leader must have heard from a member that may receive
// slots.
const RecentContact = 3 * time.Second

// HeardWithin says whether a member was heard at most so long ago.
func HeardWithin(h *clusterpb.Health, long time.Duration) bool {
	return h.GetLastContactMs() >= 0 && h.GetLastContactMs() <= long.Milliseconds()
}

// AbsentOrDraining returns the check for members that the leader has not heard from in the last
// three seconds, or that drain.
func AbsentOrDraining(healths []*clusterpb.Health) Absence {
	return absentOrDrainingFor(healths, RecentContact)
}

// absentOrDrainingFor returns the check for members that the leader has not heard from for so
// long, or that drain.
func absentOrDrainingFor(healths []*clusterpb.Health, long time.Duration) Absence {
	silent := NotHeardFor(healths, long)
	return func(m *clusterpb.Member) string {
		if why := silent(m); why != "" {
			return why
		}
		return drainingReason(m)
	}
}

// NotHeardFor returns the check for members that the leader has not heard from for so long. A
// member that drains passes: it stores what it is sent until it stops.
func NotHeardFor(healths []*clusterpb.Health, long time.Duration) Absence {
	heard := map[string]*clusterpb.Health{}
	for _, h := range healths {
		heard[h.GetReport().GetNode()] = h
	}
	return func(m *clusterpb.Member) string {
		h := heard[m.GetName()]
		switch ms := h.GetLastContactMs(); {
		case h == nil || ms < 0:
			return "has not been heard by the leader"
		case ms > long.Milliseconds():
			return fmt.Sprintf("was last heard %s ago", (time.Duration(ms) * time.Millisecond).Round(time.Second))
		default:
			return ""
		}
	}
}

// RefusingSamples returns the check for members that refuse samples, mostly because of a full
// disk. Such members still answer reads and vote.
func RefusingSamples(healths []*clusterpb.Health) Absence {
	why := map[string]string{}
	for _, h := range healths {
		if r := h.GetReport(); r.GetRefusesSamples() {
			why[r.GetNode()] = cmp.Or(r.GetStorageTrouble(), "refuses samples")
		}
	}
	return func(m *clusterpb.Member) string { return why[m.GetName()] }
}

// replaying returns the check for members that still read their logs. They answer no query, and do not
// know what they lack.
func replaying(healths []*clusterpb.Health) Absence {
	reads := map[string]bool{}
	for _, h := range healths {
		reads[h.GetReport().GetNode()] = h.GetReport().GetReplaying()
	}
	return func(m *clusterpb.Member) string {
		if reads[m.GetName()] {
			return "is reading its logs"
		}
		return ""
	}
}

// OrElse returns the check for members that fail one of two checks.
func (a Absence) OrElse(b Absence) Absence {
	return func(m *clusterpb.Member) string { return cmp.Or(a(m), b(m)) }
}

// drainingReason is the Absence that the state alone knows: which members drain.
func drainingReason(m *clusterpb.Member) string {
	if m.GetState() == clusterpb.MemberState_DRAINING {
		return "is draining"
	}
	return ""
}

// shortfall describes the slots of a ring that have too few available replicas for a
// write.
type shortfall struct {
	ring *Ring
	// slots counts them. The worst of them has `have` available replicas, and a write
	// needs `need`.
	slots, have, need int
	// missing lists the replicas that are not available, with the reason.
	missing []string
}

// shortfallsWithout finds, for each ring, the slots that could take no write if this
// member were gone too.
func (s *State) shortfallsWithout(gone *clusterpb.Member, absent Absence) []shortfall {
	var out []shortfall
	st, present := StoreOf(gone.GetStore()), s.presentStores(absent)
	for _, r := range s.Rings() {
		f := shortfall{ring: r}
		seen := map[ring.Store]bool{}
		for i := range r.Table.Slots() {
			slot := r.Table.At(i)
			if !slot.Replicas.Has(st) {
				continue
			}
			have := present.count(slot.Replicas, st)
			if have >= slot.Quorum {
				continue
			}
			if f.slots++; f.slots == 1 || have-slot.Quorum < f.have-f.need {
				f.have, f.need = have, slot.Quorum
			}
			f.addMissing(s, slot.Replicas, st, absent, seen)
		}
		if f.slots > 0 {
			out = append(out, f)
		}
	}
	return out
}

// presentStores says by a store's number whether its member is available. So each member is
// judged once, and not for each of its slots.
type presentStores []bool

func (s *State) presentStores(absent Absence) presentStores {
	last := uint32(0)
	for _, m := range s.members {
		last = max(last, m.GetStore())
	}
	p := make(presentStores, last+1)
	for _, m := range s.members {
		p[m.GetStore()] = absent(m) == ""
	}
	return p
}

// count counts the available replicas, not counting one store.
func (p presentStores) count(replicas ring.Set, without ring.Store) int {
	have := 0
	for i := range replicas.Len() {
		if st := replicas.At(i); st != without && int(st) < len(p) && p[st] {
			have++
		}
	}
	return have
}

// addMissing notes the replicas of a slot that are not available.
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
