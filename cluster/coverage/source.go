package coverage

import (
	"cmp"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// FarTime is the largest timestamp used here. It is small enough that adding timestamps cannot
// overflow.
const FarTime = int64(1) << 60

// Always is the period that contains every sample timestamp.
var Always = ring.Period{Begin: -FarTime, End: FarTime}

// PeriodOf returns the period from mint to maxt, clamped to ±FarTime so that arithmetic on it
// cannot overflow.
func PeriodOf(mint, maxt int64) ring.Period {
	return ring.Period{Begin: min(max(mint, -FarTime), FarTime), End: min(max(maxt, -FarTime), FarTime)}
}

// Kind states how to find the stores that may have a tenant's samples in a time range.
type Kind int

const (
	// Epochs is the normal kind of Source: the ring's epochs list the stores that may have the samples.
	Epochs Kind = iota
	// Recovery means that a recovery before cluster version 6 lost the history of slot moves, so any
	// member may have the samples. Later recoveries record epochs instead.
	Recovery
	// Unreported means that too few nodes have returned after a cluster recovery to know the members,
	// tenants and write quorums of the lost time.
	Unreported
	// Unrecovered means that a cluster recovery lost an earlier tenant with the same ID.
	Unrecovered
	// Forgotten means that the stores are unknown: the control state has dropped the epochs or the
	// tenant's former ring assignments, although the tenant's retention is unlimited.
	Forgotten
)

// Source is a group of stores that may have a tenant's samples in a range of sample timestamps.
type Source struct {
	Kind   Kind
	Ring   *state.Ring // nil if the ring is unknown: after a cluster recovery, or if the tenant's ring history was dropped
	Period ring.Period
	// Shards holds the tenant's slots of the ring (see ring.Table.For). It is nil for all slots.
	Shards *ring.Table
	// After excludes the epochs that were closed at or before this revision, which precedes the
	// tenant's route. Tenants for which it excludes the same epochs have the same value.
	After uint64
	// Lost is the recovery that a source of the kinds Recovery and Unreported refers to.
	Lost *clusterpb.LostHistory
}

// Table returns the slots that may have the samples. The source must be of the kind Epochs.
func (s Source) Table() *ring.Table { return cmp.Or(s.Shards, s.Ring.Table) }

// Within returns the same source for another period.
func (s Source) Within(p ring.Period) Source {
	s.Period = p
	return s
}

// Sources returns the groups of stores that may have a tenant's samples in a time range, excluding
// samples past the tenant's retention. The now argument is in Unix milliseconds.
func Sources(st *state.State, t *clusterpb.Tenant, p ring.Period, now int64) []Source {
	return UnexpiredSources(st, t, p, now, now)
}

// UnexpiredSources is like Sources, but measures the retention back from the given expiry time,
// which may be earlier than the current time.
func UnexpiredSources(st *state.State, t *clusterpb.Tenant, p ring.Period, now, expiry int64) []Source {
	retention := st.TenantConfig(t).Retention
	if retention > 0 {
		p.Begin = max(p.Begin, expiry-retention)
	}
	if p.Begin > p.End {
		return nil
	}
	reach := st.ReachOf(t)
	out := recoveries(st, t, p, reach)
	forgotten := func(r *state.Ring, p ring.Period, ms int64) {
		until := reach(ring.Period{Begin: ms, End: ms}).End
		if ms != 0 && p.Begin < until {
			out = append(out, Source{Kind: Forgotten, Ring: r, Period: ring.Period{Begin: p.Begin, End: min(p.End, until-1)}})
		}
	}
	if retention == 0 {
		forgotten(nil, p, t.GetForgottenMs())
		for _, r := range routes(st, t, p, reach) {
			forgotten(r.Ring, r.Period, r.Ring.Spec.GetForgottenMs())
		}
	}
	return append(out, routes(st, t, p, sinceAny(reach, now))...)
}

// Stores returns the stores that a query must read. It ignores the time at which a store received
// its slots, because the clock that recorded that time may have been ahead.
func Stores(st *state.State, t *clusterpb.Tenant, p ring.Period) map[ring.Store]bool {
	reach := sinceAny(st.Reach(), -FarTime-1)
	stores := map[ring.Store]bool{}
	for _, r := range Routes(st, t, p) {
		for _, s := range r.Table().Stores(r.Period, reach) {
			stores[s] = true
		}
	}
	if IsRecovered(st, p) {
		for _, m := range st.Members() {
			stores[state.StoreOf(m.GetStore())] = true
		}
	}
	return stores
}

// Routes returns the rings that a query must read, regardless of when the tenant was routed to
// them.
func Routes(st *state.State, t *clusterpb.Tenant, p ring.Period) []Source {
	return routes(st, t, p, sinceAny(st.Reach(), -FarTime-1))
}

// sinceAny wraps a mapping from write times to sample timestamps so that it tolerates wrong clocks.
// A start time in the future was recorded by a clock that was ahead, so the range is treated as
// having started at an unknown earlier time.
func sinceAny(reach ring.Reach, now int64) ring.Reach {
	return func(written ring.Period) ring.Period {
		if written.Begin > now {
			written.Begin = -FarTime
		}
		return reach(written)
	}
}

// routes returns a Source for each current or former route of a tenant that may have its
// samples in a time range.
func routes(st *state.State, t *clusterpb.Tenant, p ring.Period, reach ring.Reach) (out []Source) {
	add := func(r *clusterpb.Route, closed int64) {
		rg := st.RingByID(r.GetRing())
		if rg == nil || rg.Table == nil {
			return
		}
		if common, ok := Intersect(p, reach(ring.Period{Begin: r.GetBeginMs(), End: closed})); ok {
			source := Source{Kind: Epochs, Ring: rg, Period: common}
			if table := st.TableOf(t, r); table != rg.Table {
				source.Shards = table
			} else {
				source.After = table.LastClosed(r.GetFrom())
			}
			out = append(out, source)
		}
	}
	if t.GetRoute() != nil {
		add(t.GetRoute(), FarTime)
	}
	// A tenant's former ring counts until it was closed to writes, not just until the tenant moved:
	// nodes that have not seen the move yet still acknowledge writes in the old ring.
	for _, r := range t.GetPastRoutes() {
		closed := FarTime
		if r.GetClosed() != 0 {
			closed = max(r.GetEndMs(), r.GetClosedMs())
		}
		add(r, closed)
	}
	return out
}

// Intersect returns the intersection of two periods, and reports whether they overlap.
func Intersect(a, b ring.Period) (ring.Period, bool) {
	return ring.Period{Begin: max(a.Begin, b.Begin), End: min(a.End, b.End)}, a.Touches(b)
}

// RingID returns the ID of the source's ring, or 0 if it has none.
func (s Source) RingID() uint64 {
	if s.Ring == nil {
		return 0
	}
	return s.Ring.Spec.GetId()
}
