package coverage

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
)

// Refill returns the time ranges that a replica is still missing for a group of epochs after it has
// fetched samples from the other copies. The ranges refer to when the samples were written, not to
// their timestamps. A remaining range has the level Fetched if power failures lost the samples on all
// replicas, and the level Damaged otherwise.
func (v View) Refill(r *state.Ring, s *ring.Span, self ring.Store, written ring.Period) (left []Gap) {
	if len(s.Others) > 0 { // a recovery lost the record of the replicas, so only copying finds all samples
		return []Gap{{Period: written}}
	}
	epoch := Part{Source: Source{Kind: Epochs, Ring: r, Period: written}, Need: ring.ReadQuorum(s.Replicas.Len(), s.Quorum)}
	for _, p := range v.split(nil, epoch, s.Replicas.Append(nil)...) {
		if p.Verdict == Complete {
			continue
		}
		// With a write quorum above one, another replica has acknowledged each sample that the
		// repairing replica has lost.
		own := &p.Replicas[slices.IndexFunc(p.Replicas, func(r Replica) bool { return r.Store == self })]
		if s.Quorum > 1 {
			own.Level = Cut
		}
		// A replica that was already repaired after the power failures has every sample that
		// survived them, so the unresponsive replicas are not needed.
		gap := Gap{Period: p.Period}
		if own.Level == Cut && (len(p.Stores(Fetched)) > 0 || p.verdict(func(r Replica) Level { return r.Level }) == PowerCut) {
			gap.Level = Fetched
		}
		left = append(left, gap)
	}
	return left
}

// HasMissedWrites reports whether the view's copies together have every acknowledged sample of a period
// of write times that never reached the replica self. Such a sample is on a write quorum of the other
// replicas. The view has only the copies that self has fetched from.
func (v View) HasMissedWrites(s *ring.Span, self ring.Store, written ring.Period) bool {
	complete := 0
	for _, other := range s.Replicas.Without(self).Append(nil) {
		if slices.ContainsFunc(v.Copies(other), func(c Copy) bool { return c.Level(written) >= Fetched }) {
			complete++
		}
	}
	return complete >= max(ring.ReadQuorum(s.Replicas.Len(), s.Quorum)-1, 1)
}

// CaughtUp reports whether the replica self may end its repair of missed writes: no write could be
// acknowledged without it, HasMissedWrites is true, or it has fetched from every holder that is still
// readable.
func (v View) CaughtUp(s *ring.Span, self ring.Store, written ring.Period) bool {
	isUnread := func(o ring.Store) bool {
		return o != self && len(v.Copies(o)) == 0 && !v.State.Lost(o) && (v.State.Holder(o) != nil || len(v.State.Store(o).GetCustodians()) > 0)
	}
	return s.Quorum >= s.Replicas.Len() || v.HasMissedWrites(s, self, written) || !slices.ContainsFunc(s.Holders(), isUnread)
}
