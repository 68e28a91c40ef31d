package health

import (
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Availability counts the slots of a ring that cannot be written or read while some members are
// unavailable.
type Availability struct {
	Slots int
	// Unwritable is the number of slots without a write quorum. Writes to these slots fail with
	// 503.
	Unwritable int
	// Unreadable is the number of slots without a read quorum. Query results for these slots may
	// miss recent samples and are marked as incomplete.
	Unreadable int
}

// AvailabilityOf returns the current availability of a ring's slots, according to the health
// reports.
func AvailabilityOf(s *state.State, r *state.Ring, healths []*clusterpb.Health) Availability {
	silent := NotHeardFor(healths, ContactTimeout(healths...))
	out := countSlots(s, r, silent)
	out.Unwritable = countSlots(s, r, silent.OrElse(RefusingSamples(healths))).Unwritable
	return out
}

// CanServeTenant reports whether a tenant on the given slots of a ring (see ring.Table.For) could write now,
// and read its recent samples completely. now is the cluster time in Unix milliseconds.
func CanServeTenant(s *state.State, r *state.Ring, shards *ring.Table, healths []*clusterpb.Health, now int64) bool {
	if AvailabilityOf(s, &state.Ring{Spec: r.Spec, Table: shards}, healths).Unwritable > 0 {
		return false
	}
	copies := reportedCopies(s, healths, NotHeardFor(healths, ContactTimeout(healths...)))
	view := coverage.View{State: s, Now: now, Copies: copies.of("", r.Spec.GetId())}
	recent := coverage.Source{Ring: r, Shards: shards, Period: s.Reach()(ring.Period{Begin: now, End: now})}
	return !slices.ContainsFunc(view.Faults(recent), func(p coverage.Part) bool { return p.Verdict >= coverage.Unavailable })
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

// DescribeWrites returns a message for operators that describes which writes succeed, across all
// rings.
func DescribeWrites(s *state.State, absent state.Absence) string {
	var all Availability
	for _, r := range s.Rings() {
		one := countSlots(s, r, absent)
		all.Slots += one.Slots
		all.Unwritable += one.Unwritable
	}
	switch all.Unwritable {
	case 0:
		return "writes still succeed"
	case all.Slots:
		return "all writes fail with 503"
	default:
		return fmt.Sprintf("writes to %d of %d slots fail with 503, all other writes succeed", all.Unwritable, all.Slots)
	}
}

// IsStoppedAfterDrain reports whether a member was drained and then stopped, in which case its
// being down is expected. Restarting the member ends the drain.
func IsStoppedAfterDrain(s *state.State, m *clusterpb.Member, healths []*clusterpb.Health) bool {
	return m.GetState() == clusterpb.MemberState_DRAINING && NotHeardFor(healths, ContactTimeout(healths...))(m) != ""
}

// FailureTolerance returns how many more arbitrary nodes may fail before the control state can no
// longer change, a write fails, or a query result is incomplete. That includes queries for samples
// that were written to former members. A draining member counts as stopped. A member that refuses
// samples still votes and serves reads.
func FailureTolerance(s *state.State, healths []*clusterpb.Health, now int64) int {
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	return max(0, min(writeTolerance(s, healths, absent), coverageWithout(s, healths, absent, now).tolerance))
}

// ReadLimit returns a message that names the queries that would fail if one more node failed. It
// returns "" if queries tolerate another failure, or if writes or Raft tolerate none either.
func ReadLimit(s *state.State, healths []*clusterpb.Health, now int64) string {
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	if writeTolerance(s, healths, absent) <= 0 {
		return ""
	}
	return coverageWithout(s, healths, absent, now).limit()
}

// writeTolerance returns how many more nodes may fail before Raft or a slot loses its write quorum.
func writeTolerance(s *state.State, healths []*clusterpb.Health, absent state.Absence) int {
	voters, live := countVoters(healths, s, absent)
	return min(live-(voters/2+1), slotTolerance(s, absent.OrElse(RefusingSamples(healths))))
}

// slotTolerance returns how many more arbitrary stores may fail before a slot loses its write
// quorum. It returns a negative number if a slot has already lost its quorum, and the number of
// members if no ring has slots.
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
