package coverage

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
)

// Refill returns what remains of a gap of the replica self in one span, after self has fetched
// samples from the view's copies. The period and the copies' gaps are in write time, not sample
// time. A remaining gap has the level Fetched if power failures lost the samples on all replicas,
// and Damaged otherwise.
func (v View) Refill(r *state.Ring, s *ring.Span, self ring.Store, written ring.Period) (left []Gap) {
	epoch := Part{Source: Source{Epochs, r, written}, Need: ring.ReadQuorum(s.Replicas.Len(), s.Quorum)}
	for _, p := range v.split(nil, epoch, s.Replicas.Append(nil)...) {
		if p.Verdict == Complete {
			continue
		}
		// With a write quorum above one, another replica has acknowledged each sample that self has lost.
		own := &p.Replicas[slices.IndexFunc(p.Replicas, func(r Replica) bool { return r.Store == self })]
		if s.Quorum > 1 {
			own.Level = Cut
		}
		// A replica at level Fetched has every sample that survived the power failures, so the
		// silent replicas are not needed.
		gap := Gap{Period: p.Period}
		if own.Level == Cut && (len(p.Stores(Fetched)) > 0 || p.verdict(func(r Replica) Level { return r.Level }) == PowerCut) {
			gap.Level = Fetched
		}
		left = append(left, gap)
	}
	return left
}
