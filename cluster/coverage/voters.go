package coverage

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// Voters describes the replicas of one epoch in a poll.
type Voters struct {
	Replicas []ring.Store
	// Quorum is the write quorum, or 0 if it is unknown.
	Quorum int
	// Absent counts the replicas that may have acknowledged a value that the poll has not seen.
	Absent int
	// IsSilent is true if one of these may still respond.
	IsSilent bool
}

// VotersOf returns the Voters of each epoch that can have stored a series' sample. The parts come from Judge, and counted
// lists the stores that the poll has accounted for.
func VotersOf(parts []Part, series ring.Key, t int64, counted []ring.Store) (all []Voters) {
	for _, p := range parts {
		if !p.includes(series, t) {
			continue
		}
		var v Voters
		if p.Span != nil {
			v.Quorum = p.Span.Quorum
		}
		for _, r := range p.Replicas {
			v.Replicas = append(v.Replicas, r.Store)
			if r.Level != Whole && !slices.Contains(counted, r.Store) {
				v.Absent++
				v.IsSilent = v.IsSilent || r.Level == Silent
			}
		}
		all = append(all, v)
	}
	return all
}

// Recount counts a poll again, with its epochs. It returns the most absent replicas of one epoch, and whether any may
// still respond.
func Recount(st *state.State, p *vote.Poll, epochs []Voters, nodesOf func([]ring.Store) uint32) (absent int, silent bool) {
	p.Quorum = LowestQuorum(st)
	for _, e := range epochs {
		p.Epochs = append(p.Epochs, vote.Epoch{Replicas: nodesOf(e.Replicas), Absent: e.Absent, Quorum: e.Quorum})
		absent = max(absent, e.Absent)
		silent = silent || e.IsSilent
	}
	p.Count()
	return absent, silent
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
