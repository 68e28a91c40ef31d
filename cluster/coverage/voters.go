package coverage

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// AbsentVoters returns how many replicas of one epoch may have acknowledged a value for a series and
// timestamp that a poll has not seen, and whether any of them may still respond. The parts come from
// Judge, and counted lists the stores that the poll has accounted for.
func AbsentVoters(parts []Part, series ring.Key, t int64, counted []ring.Store) (most int, silent bool) {
	for _, p := range parts {
		if !p.includes(series, t) {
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

// ReplicaSets returns the replicas of each epoch that can have stored a series' sample. The parts come from Judge.
func ReplicaSets(parts []Part, series ring.Key, t int64) (sets [][]ring.Store) {
	for _, p := range parts {
		if !p.includes(series, t) {
			continue
		}
		var stores []ring.Store
		for _, r := range p.Replicas {
			stores = append(stores, r.Store)
		}
		sets = append(sets, stores)
	}
	return sets
}

func (p Part) includes(series ring.Key, t int64) bool {
	return p.Period.Begin <= t && t <= p.Period.End && (p.Span == nil || slices.Contains(p.Span.Slots, series.Slot(p.Table().Slots())))
}

// CanOutvote reports whether the absent members alone can have acknowledged a sample of a tenant for
// which another member stored a refused value. With a write quorum of one, no stored value was refused.
func CanOutvote(st *state.State, t *clusterpb.Tenant, p ring.Period, now int64, absent []string) bool {
	v := View{State: st, Now: now, Tenant: t.GetId(), Copies: func(of ring.Store) []Copy {
		if m := st.Holder(of); m != nil {
			return []Copy{{Node: of, Silent: slices.Contains(absent, m.GetName())}}
		}
		return nil
	}}
	for _, s := range UnexpiredSources(st, t, p, now, min(now, p.Begin)) { // expired samples are still uploaded
		for _, part := range v.Faults(s) {
			if part.Span != nil && part.Span.Quorum > 1 && len(part.Stores(Silent)) >= part.Span.Quorum && len(part.Stores(Whole)) > 0 {
				return true
			}
		}
	}
	return false
}

// LostVotes returns the highest number of replicas of any slot and time range that have lost
// samples or no longer exist. Like unresponsive replicas, they may have acknowledged a value other
// than the returned one.
func LostVotes(parts []Part) (most int) {
	for _, p := range parts {
		p.Targets = nil
		most = max(most, len(p.Replicas)-len(p.Stores(Whole, Silent)))
	}
	return most
}
