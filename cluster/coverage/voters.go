package coverage

import (
	"slices"

	"github.com/muster-metrics/muster/ring"
)

// AbsentVoters returns how many replicas of one epoch may have acknowledged a value for a series and
// timestamp that a poll has not seen, and whether any of them may still respond. The parts come from
// Judge, and counted lists the stores that the poll has accounted for.
func AbsentVoters(parts []Part, series ring.Key, t int64, counted []ring.Store) (most int, silent bool) {
	for _, p := range parts {
		if t < p.Period.Begin || t > p.Period.End || p.Span != nil && !slices.Contains(p.Span.Slots, series.Slot(p.Table().Slots())) {
			continue
		}
		absent := 0
		for _, r := range p.Replicas {
			if r.Level != Whole && !slices.Contains(counted, r.Store) {
				absent, silent = absent+1, silent || r.Level == Silent
			}
		}
		most = max(most, absent)
	}
	return most, silent
}
