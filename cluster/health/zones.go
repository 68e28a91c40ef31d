package health

import (
	"maps"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// WeakZone is a zone whose failure would break a write quorum or the Raft quorum, although that
// quorum survives the failure of any single node.
type WeakZone struct {
	Zone string
	// Slots maps each ring's name to the number of its slots that would lose their write quorum.
	Slots map[string]int
	// Voters is the number of live voters in the zone. It is set only if the voters outside the zone could
	// not elect a leader on their own, and is 0 otherwise.
	Voters int
}

// WeakZones returns the zones whose failure the cluster would not tolerate, sorted by name. It
// returns nil for a cluster with a single zone.
func WeakZones(s *state.State, healths []*clusterpb.Health) (weak []WeakZone) {
	nodes := map[string]int{}
	for _, m := range s.Members() {
		nodes[m.GetZone()]++
	}
	if len(nodes) < 2 {
		return nil
	}
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	voters, live := countVoters(healths, s, absent)
	present := s.PresentStores(absent)
	for _, zone := range slices.Sorted(maps.Keys(nodes)) {
		if zone == "" || nodes[zone] < 2 {
			continue
		}
		failed := absent.OrElse(func(m *clusterpb.Member) string {
			if m.GetZone() == zone {
				return "is in a failed zone"
			}
			return ""
		})
		z := WeakZone{Zone: zone, Slots: slotsLost(s, present, s.PresentStores(failed))}
		if _, left := countVoters(healths, s, failed); live > voters/2+1 && left < voters/2+1 {
			z.Voters = live - left
		}
		if len(z.Slots) > 0 || z.Voters > 0 {
			weak = append(weak, z)
		}
	}
	return weak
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
