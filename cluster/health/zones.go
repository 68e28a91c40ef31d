package health

import (
	"maps"
	"slices"
	"sync"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// WeakZone is a zone whose failure would break a write, read or Raft quorum, although that
// quorum survives the failure of any single node.
type WeakZone struct {
	Zone string
	// Slots maps each ring's name to the number of its slots that would lose their write quorum.
	Slots map[string]int
	// Unreadable maps the name of each other ring whose stored samples would become unreadable to the
	// newest timestamp of those samples.
	Unreadable map[string]int64
	// Voters is the number of live voters in the zone. It is set only if the voters outside the zone could
	// not elect a leader on their own, and is 0 otherwise.
	Voters int
}

// WeakZones returns the zones whose failure the cluster would not tolerate, sorted by name. It
// returns nil for a cluster with a single zone. now is the cluster time in Unix milliseconds.
func WeakZones(s *state.State, healths []*clusterpb.Health, now int64) (weak []WeakZone) {
	nodes := map[string][]ring.Store{}
	for _, m := range s.Members() {
		nodes[m.GetZone()] = append(nodes[m.GetZone()], state.StoreOf(m.GetStore()))
	}
	if len(nodes) < 2 {
		return nil
	}
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	voters, live := countVoters(healths, s, absent)
	present := s.PresentStores(absent)
	stored := sync.OnceValue(func() []coverage.Part { return tolerantParts(s, reportedCopies(s, healths, absent), now) })
	for _, zone := range slices.Sorted(maps.Keys(nodes)) {
		if zone == "" || len(nodes[zone]) < 2 {
			continue
		}
		failed := absent.OrElse(func(m *clusterpb.Member) string {
			if m.GetZone() == zone {
				return "is in a failed zone"
			}
			return ""
		})
		z := WeakZone{Zone: zone, Slots: slotsLost(s, present, s.PresentStores(failed)), Unreadable: map[string]int64{}}
		for _, p := range stored() {
			if name := p.Ring.Spec.GetName(); z.Slots[name] == 0 && p.Needs(nodes[zone]...) {
				z.Unreadable[name] = max(z.Unreadable[name], min(p.Period.End, now))
			}
		}
		if _, left := countVoters(healths, s, failed); live > voters/2+1 && left < voters/2+1 {
			z.Voters = live - left
		}
		if len(z.Slots)+len(z.Unreadable) > 0 || z.Voters > 0 {
			weak = append(weak, z)
		}
	}
	return weak
}

// tolerantParts returns the slots and times that may have samples, and whose queries tolerate the failure
// of any one node.
func tolerantParts(s *state.State, copies *allCopies, now int64) (parts []coverage.Part) {
	planner := coverage.NewPlanner(s, now)
	for _, r := range s.AllRings() {
		view := coverage.View{State: s, Now: now, Copies: copies.of("", r.Spec.GetId()), Skip: planner.IsEmpty}
		parts = append(parts, view.Judge(coverage.Source{Ring: r, Period: coverage.Always})...)
	}
	return slices.DeleteFunc(parts, func(p coverage.Part) bool { return p.Tolerance() < 1 })
}

// slotsLost counts, per ring, the slots that have a spare replica before a failure but no write
// quorum after it.
func slotsLost(s *state.State, before, after state.PresentStores) map[string]int {
	lost := map[string]int{}
	for _, r := range s.Rings() {
		for i := range r.Table.Slots() {
			if slot := r.Table.At(i); after.Count(slot.Replicas, 0) < slot.Quorum && before.Count(slot.Replicas, 0) > slot.Quorum {
				lost[r.Spec.GetName()]++
			}
		}
	}
	return lost
}
