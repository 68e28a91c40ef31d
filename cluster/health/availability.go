package health

import (
	"fmt"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Availability counts the slots of a ring that can be written and read while some members are
// unavailable.
type Availability struct {
	Slots int
	// Unwritable slots have fewer available replicas than a write needs: it gets 503.
	Unwritable int
	// Unreadable slots have so few available replicas that an answer about recent samples
	// may lack some. It is marked as incomplete.
	Unreadable int
}

// AvailabilityOf counts the slots of the ring that can be written and read now, according to
// the health reports.
func AvailabilityOf(s *state.State, r *state.Ring, healths []*clusterpb.Health) Availability {
	silent := NotHeardFor(healths, ContactTimeout(healths...))
	out := countSlots(s, r, silent)
	out.Unwritable = countSlots(s, r, silent.OrElse(RefusingSamples(healths))).Unwritable
	return out
}

func countSlots(s *state.State, r *state.Ring, absent state.Absence) Availability {
	out, present := Availability{Slots: r.Table.Slots()}, s.PresentStores(absent)
	for i := range out.Slots {
		slot := r.Table.At(i)
		have := present.Count(slot.Replicas, 0)
		if have < slot.Quorum {
			out.Unwritable++
		}
		if have < ring.ReadQuorum(slot.Replicas.Len(), slot.Quorum) {
			out.Unreadable++
		}
	}
	return out
}

// DescribeWrites describes in words which writes succeed, over all rings.
func DescribeWrites(s *state.State, absent state.Absence) string {
	var all Availability
	for _, r := range s.Rings() {
		one := countSlots(s, r, absent)
		all.Slots += one.Slots
		all.Unwritable += one.Unwritable
	}
	switch all.Unwritable {
	case 0:
		return "samples are still written"
	case all.Slots:
		return "no samples are written: writes get 503"
	default:
		return fmt.Sprintf("writes to %d of %d slots get 503, all others are stored", all.Unwritable, all.Slots)
	}
}

// IsStoppedAfterDrain says whether a member was stopped after a drain, so that it is no problem that
// it is down. Its next start ends the drain.
func IsStoppedAfterDrain(s *state.State, m *clusterpb.Member, healths []*clusterpb.Health) bool {
	return m.GetState() == clusterpb.MemberState_DRAINING && NotHeardFor(healths, ContactTimeout(healths...))(m) != ""
}

// FailureTolerance is how many more nodes may fail, whichever they are, while the control state
// can change, every write is acknowledged and every answer is complete, also about samples that
// departed nodes have received. A member that drains counts as stopped. One that refuses
// samples still votes and answers reads.
func FailureTolerance(s *state.State, healths []*clusterpb.Health, now int64) int {
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	return max(0, min(writeTolerance(s, healths, absent), coverageWithout(s, healths, absent, now).tolerance))
}

// ReadLimit says why no node may fail although writes and changes would go on: which answers
// would be incomplete. It is empty if that is not the reason.
func ReadLimit(s *state.State, healths []*clusterpb.Health, now int64) string {
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	if writeTolerance(s, healths, absent) <= 0 {
		return ""
	}
	return coverageWithout(s, healths, absent, now).limit()
}

// writeTolerance is how many more nodes may fail before changes or some writes stop.
func writeTolerance(s *state.State, healths []*clusterpb.Health, absent state.Absence) int {
	voters, live := countVoters(healths, s, absent)
	return min(live-(voters/2+1), slotTolerance(s, absent.OrElse(RefusingSamples(healths))))
}

// slotTolerance is how many more stores may fail, whichever they are, before some slot
// loses its quorum. It is negative if replicas are missing already, and the number of
// members if no ring has a slot.
func slotTolerance(s *state.State, absent state.Absence) int {
	least, present := len(s.Members()), s.PresentStores(absent)
	for _, r := range s.Rings() {
		for i := range r.Table.Slots() {
			slot := r.Table.At(i)
			least = min(least, present.Count(slot.Replicas, 0)-slot.Quorum)
		}
	}
	return least
}
