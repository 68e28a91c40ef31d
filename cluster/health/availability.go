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

// ShardChanges decides whether tenants can change their shards now.
type ShardChanges struct {
	st      *state.State
	now     int64
	copies  *allCopies
	healths []*clusterpb.Health
	known   map[shardsKey]service
}

type shardsKey struct {
	class string
	table *ring.Table
}

// service states whether a tenant on some slots can write, and can read its new samples completely.
type service struct{ writes, reads bool }

// NewShardChanges returns a ShardChanges for the members' current health. now is the cluster time in
// Unix milliseconds.
func NewShardChanges(s *state.State, healths []*clusterpb.Health, now int64) *ShardChanges {
	return &ShardChanges{s, now, reportedCopies(s, healths, NotHeardFor(healths, ContactTimeout(healths...)).OrElse(Impaired(healths))), healths, map[shardsKey]service{}}
}

// Harms reports whether a change from one number of shards to another would stop writes or queries of
// a tenant that succeed now.
func (c *ShardChanges) Harms(t *clusterpb.Tenant, from, to uint32) bool {
	r := c.st.RingByID(t.GetRoute().GetRing())
	if r == nil {
		return false
	}
	before, after := c.serviceOf(t, r, from), c.serviceOf(t, r, to)
	return before.writes && !after.writes || before.reads && !after.reads
}

func (c *ShardChanges) serviceOf(t *clusterpb.Tenant, r *state.Ring, shards uint32) service {
	k := shardsKey{c.copies.classOf(t), r.Table.For(t.GetId(), int(shards)).Since(c.st.Revision())}
	if _, ok := c.known[k]; !ok {
		refusing := NotHeardFor(c.healths, ContactTimeout(c.healths...)).OrElse(Impaired(c.healths)).OrElse(RefusingSamples(c.healths)).OrElse(cannotOpen(c.healths, t.GetId()))
		view := coverage.View{State: c.st, Now: c.now, Tenant: k.class, Copies: c.copies.of(k.class, r.Spec.GetId())}
		recent := coverage.Source{Ring: r, Shards: k.table, After: c.st.Revision(), Period: view.Reach()(ring.Period{Begin: c.now, End: c.now})}
		c.known[k] = service{
			writes: countSlots(c.st, &state.Ring{Spec: r.Spec, Table: k.table}, refusing).Unwritable == 0,
			reads:  !slices.ContainsFunc(view.Faults(recent), func(p coverage.Part) bool { return p.Verdict >= coverage.Unavailable }),
		}
	}
	return c.known[k]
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
	return m.GetState() == clusterpb.MemberState_DRAINING && NotHeardFor(healths, ContactTimeout(healths...))(m) != "" && Impaired(healths)(m) == ""
}

// FailureTolerance returns how many more arbitrary nodes may fail before the control state can no
// longer change, a write fails, or a query result is incomplete. That includes queries for samples
// that were written to former members. An impaired or draining member counts as stopped. A member that refuses
// samples still votes and serves reads.
func FailureTolerance(s *state.State, healths []*clusterpb.Health, now int64) int {
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	return max(0, min(writeTolerance(s, healths, absent), coverageWithout(s, healths, absent, now).tolerance))
}

// ServesWithoutImpaired reports whether changes, writes and complete queries need neither the impaired nor the
// unresponsive members.
func ServesWithoutImpaired(s *state.State, healths []*clusterpb.Health, now int64) bool {
	failed := Impaired(healths).OrElse(NotHeardFor(healths, ContactTimeout(healths...)))
	return writeTolerance(s, healths, failed) >= 0 && len(coverageWithout(s, healths, failed, now).Of(Unavailable)) == 0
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
