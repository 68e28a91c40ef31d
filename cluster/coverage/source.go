package coverage

import (
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// FarTime bounds times, so that their sums do not overflow.
const FarTime = int64(1) << 60

// Always is the period of all samples.
var Always = ring.Period{Begin: -FarTime, End: FarTime}

// PeriodOf returns a period whose ends can be added and subtracted without overflow.
func PeriodOf(mint, maxt int64) ring.Period {
	return ring.Period{Begin: min(max(mint, -FarTime), FarTime), End: min(max(maxt, -FarTime), FarTime)}
}

// Kind says how the stores of a Source are found.
type Kind int

const (
	// Epochs of the ring name the stores.
	Epochs Kind = iota
	// Recovery has lost the changes of slots, so any member may have the samples.
	Recovery
	// Forgotten are epochs or routes that the control state has dropped, although the tenant has
	// no retention. The stores are unknown.
	Forgotten
)

// Source is a group of stores that may have samples of a tenant in a period of sample times.
type Source struct {
	Kind   Kind
	Ring   *state.Ring // nil for Recovery, and for forgotten routes
	Period ring.Period
}

// Sources returns where the samples of a tenant and period may be. It leaves out the time before
// the tenant's retention. now is in Unix milliseconds.
func Sources(st *state.State, t *clusterpb.Tenant, p ring.Period, now int64) []Source {
	return UnexpiredSources(st, t, p, now, now)
}

// UnexpiredSources is like Sources, but counts the retention back from expiry, which may be before now.
func UnexpiredSources(st *state.State, t *clusterpb.Tenant, p ring.Period, now, expiry int64) []Source {
	keep := st.TenantConfig(t).Retention
	if keep > 0 {
		p.Begin = max(p.Begin, expiry-keep)
	}
	if p.Begin > p.End {
		return nil
	}
	reach := st.Reach()
	out := recoveries(st, p, reach)
	forgotten := func(r *state.Ring, p ring.Period, ms int64) {
		until := reach(ring.Period{Begin: ms, End: ms}).End
		if ms != 0 && p.Begin < until {
			out = append(out, Source{Forgotten, r, ring.Period{Begin: p.Begin, End: min(p.End, until-1)}})
		}
	}
	if keep == 0 {
		forgotten(nil, p, t.GetForgottenMs())
		for _, r := range routes(st, t, p, reach) {
			forgotten(r.Ring, r.Period, r.Ring.Spec.GetForgottenMs())
		}
	}
	return append(out, routes(st, t, p, sinceAny(reach, now))...)
}

// Stores returns the stores that a query must ask. The time at which they got their slots does
// not matter, because the clock may have been ahead.
func Stores(st *state.State, t *clusterpb.Tenant, p ring.Period) map[ring.Store]bool {
	reach := sinceAny(st.Reach(), -FarTime-1)
	stores := map[ring.Store]bool{}
	for _, r := range Routes(st, t, p) {
		for _, s := range r.Ring.Table.Stores(r.Period, reach) {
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

// Routes returns the rings that a query must ask, whenever the tenant came to them.
func Routes(st *state.State, t *clusterpb.Tenant, p ring.Period) []Source {
	return routes(st, t, p, sinceAny(st.Reach(), -FarTime-1))
}

// IsRecovered says whether a recovery has lost epochs that may have samples of a period.
func IsRecovered(st *state.State, p ring.Period) bool { return len(recoveries(st, p, st.Reach())) > 0 }

// sinceAny returns a reach for periods that begin at a time of the control state. A time after
// now comes from a clock that was ahead: the period has begun, but its beginning is unknown.
func sinceAny(reach ring.Reach, now int64) ring.Reach {
	return func(written ring.Period) ring.Period {
		if written.Begin > now {
			written.Begin = -FarTime
		}
		return reach(written)
	}
}

// routes returns the rings that may have samples of the period.
func routes(st *state.State, t *clusterpb.Tenant, p ring.Period, reach ring.Reach) (out []Source) {
	add := func(r *clusterpb.Route, closed int64) {
		rg := st.RingByID(r.GetRing())
		if rg == nil || rg.Table == nil {
			return
		}
		if common, ok := Intersect(p, reach(ring.Period{Begin: r.GetBeginMs(), End: closed})); ok {
			out = append(out, Source{Epochs, rg, common})
		}
	}
	if t.GetRoute() != nil {
		add(t.GetRoute(), FarTime)
	}
	// A former route counts until it was closed, not only until its end: nodes that do
	// not know the new route still acknowledge writes by the old one.
	for _, r := range t.GetPastRoutes() {
		closed := FarTime
		if r.GetClosed() != 0 {
			closed = max(r.GetEndMs(), r.GetClosedMs())
		}
		add(r, closed)
	}
	return out
}

// recoveries returns the parts of a period whose slot changes were lost in a recovery.
func recoveries(st *state.State, p ring.Period, reach ring.Reach) (out []Source) {
	for _, l := range st.Cluster().GetLostHistory() {
		if common, ok := Intersect(p, reach(PeriodOf(l.GetSinceMs(), l.GetTimeMs()))); ok {
			out = append(out, Source{Kind: Recovery, Period: common})
		}
	}
	return out
}

// Intersect returns the time that two periods have in common, and whether there is any.
func Intersect(a, b ring.Period) (ring.Period, bool) {
	return ring.Period{Begin: max(a.Begin, b.Begin), End: min(a.End, b.End)}, a.Touches(b)
}

// RingID is the ID of the source's ring, or 0 if it has none.
func (s Source) RingID() uint64 {
	if s.Ring == nil {
		return 0
	}
	return s.Ring.Spec.GetId()
}
