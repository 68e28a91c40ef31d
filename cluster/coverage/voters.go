package coverage

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Voters describes the replicas of one epoch in a poll, like a vote.Epoch.
type Voters struct {
	Replicas uint32
	// Absent counts the replicas that may have acknowledged a value that the poll has not seen. Quorum is 0 if it is unknown.
	Absent, Quorum int
	// Copies counts the finished targets, and Copiers has their bits.
	Copies  int
	Copiers uint32
}

// VotersOf returns the Voters of each epoch that can have stored a series' sample, and whether an absent replica may still
// respond. The parts come from Judge, counted lists the stores that the poll has accounted for, and bitOf returns a store's
// bit in the poll, or 0.
func VotersOf(parts []Part, series ring.Key, t int64, counted []ring.Store, bitOf func(ring.Store) uint32) (all []Voters, silent bool) {
	for _, p := range parts {
		if !p.includes(series, t) {
			continue
		}
		var v Voters
		if p.Span != nil {
			v.Quorum = p.Span.Quorum
		}
		for _, r := range p.Replicas {
			v.Replicas |= bitOf(r.Store)
			if r.Level != Whole && !slices.Contains(counted, r.Store) {
				v.Absent++
				silent = silent || r.Level == Silent
			}
		}
		for _, target := range p.Targets {
			if target.Level == Whole && v.Copiers&bitOf(target.Store) == 0 { // a store can have several assignments
				v.Copies++
				v.Copiers |= bitOf(target.Store)
			}
		}
		all = append(all, v)
	}
	return all, silent
}

// LowestQuorum returns the lowest write quorum above one among the rings, or 0.
func LowestQuorum(st *state.State) (lowest int) {
	for _, r := range st.Rings() {
		if q := r.Quorum(); q > 1 && (lowest == 0 || q < lowest) {
			lowest = q
		}
	}
	return lowest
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
