package repair

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// route is a period in which a tenant was assigned to one ring, which received its writes. Times
// are Unix milliseconds. The end times are math.MaxInt64 while the ring may still receive the
// tenant's writes.
type route struct {
	ring    uint64
	table   *ring.Table
	written ring.Period
	// newestSample is the latest timestamp that a sample written to the ring in this period can
	// have.
	newestSample int64
}

// routesOf returns the ring assignments under which a tenant has written since the given time,
// oldest first.
func routesOf(st *state.State, t *clusterpb.Tenant, since int64) (out []route) {
	for _, r := range append(slices.Clone(t.GetPastRoutes()), t.GetRoute()) {
		routeRing := st.RingByID(r.GetRing())
		if closedBefore(r, since) || routeRing == nil || routeRing.Table == nil {
			continue
		}
		end, newest := int64(math.MaxInt64), int64(math.MaxInt64)
		if r.GetClosed() != 0 {
			end = max(r.GetEndMs(), r.GetClosedMs())
			newest = end + st.TenantConfig(t).FutureWindow + clockSlack.Milliseconds()
		}
		out = append(out, route{r.GetRing(), routeRing.Table, ring.Period{Begin: r.GetBeginMs(), End: end}, newest})
	}
	return out
}

// closedBefore reports whether a tenant's ring assignment r received no writes at or after the Unix
// millisecond ms.
func closedBefore(r *clusterpb.Route, ms int64) bool {
	return r.GetClosed() != 0 && max(r.GetEndMs(), r.GetClosedMs()) < ms
}

// clip returns the part of p, a period of write times, during which the tenant was assigned to r's
// ring. If p ends before the assignment, it is extended to the assignment's start, because p may
// consist of the timestamps of late samples, or the leader's clock may have been ahead.
func (r route) clip(p ring.Period) ring.Period {
	if p.End < r.written.Begin {
		return ring.Period{Begin: p.Begin, End: r.written.Begin}
	}
	end := min(p.End, r.written.End)
	return ring.Period{Begin: min(max(p.Begin, r.written.Begin), end), End: end}
}

// equalSlots returns the slots in which stores a and b received the same writes of a tenant during
// p, a period that ends now. That is the case if both received all writes under at least one of the
// tenant's ring assignments, and neither received any under the others. If the rings differ in
// size, the result uses the slots of the largest ring, each of which is part of one slot of a
// smaller ring.
func equalSlots(routes []route, a, b ring.Store, p ring.Period) ring.SlotSet {
	total := 1
	for _, r := range routes {
		total = max(total, r.table.Slots())
	}
	shared, unequal := make([]bool, total), make([]bool, total)
	for _, r := range routes {
		if r.written.End < p.Begin {
			continue
		}
		written := ring.Period{End: min(p.End, r.written.End)}
		written.Begin = min(max(p.Begin, r.written.Begin), written.End)
		both := r.table.SharedThroughout(a, b, written)
		either := r.table.WrittenTo(written, func(s *ring.Span) bool { return s.Replicas.Has(a) || s.Replicas.Has(b) })
		for slot := range total {
			own := slot % both.Total
			shared[slot] = shared[slot] || both.Has(own)
			unequal[slot] = unequal[slot] || either.Has(own) && !both.Has(own)
		}
	}
	all := ring.SlotSet{Total: total, Bits: slices.Repeat([]byte{0xff}, (total+7)/8)}
	return all.Where(func(slot int) bool { return shared[slot] && !unequal[slot] })
}

// tenantGroup is a set of tenants that can be compared in one request.
type tenantGroup struct {
	keys []tsdb.Key
	// The routes field lists the rings to which all tenants in the group were assigned over time. Only the
	// start of the first assignment may differ between the tenants, and the earliest is used.
	routes []route
}

// tenantsByRoutes returns the tenants that may have samples in the given minutes and write period,
// grouped by their ring assignments since that period. It omits tenants whose samples in these
// minutes have expired.
func (h *Healer) tenantsByRoutes(st *state.State, in diff.Minutes, written ring.Period) (out []tenantGroup) {
	_, maxt := in.Range()
	now := h.cfg.EarliestTime().UnixMilli()
	groups := map[string]int{}
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		routes := routesOf(st, t, written.Begin)
		if retention := st.TenantConfig(t).Retention; len(routes) == 0 || retention > 0 && maxt < now-retention {
			return true
		}
		key := groupKey(routes)
		i, ok := groups[key]
		if !ok {
			i, groups[key], out = len(out), len(out), append(out, tenantGroup{routes: routes})
		}
		g := &out[i]
		g.keys = append(g.keys, keyOf(t))
		g.routes[0].written.Begin = min(g.routes[0].written.Begin, routes[0].written.Begin)
		return true
	})
	return out
}

// groupKey encodes a tenant's ring assignments as a map key. It omits the start of the first
// assignment, which differs for nearly every tenant.
func groupKey(routes []route) string {
	var key []byte
	for i, r := range routes {
		if i > 0 {
			key = binary.AppendVarint(key, r.written.Begin)
		}
		key = binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(key, r.ring), r.written.End), r.newestSample)
	}
	return string(key)
}

// tenantsByRing returns the same tenants as tenantsByRoutes, grouped by ring ID.
func (h *Healer) tenantsByRing(st *state.State, in diff.Minutes, written ring.Period) map[uint64][]tsdb.Key {
	out := map[uint64][]tsdb.Key{}
	for _, g := range h.tenantsByRoutes(st, in, written) {
		for i, r := range g.routes {
			if !slices.ContainsFunc(g.routes[:i], func(earlier route) bool { return earlier.ring == r.ring }) {
				out[r.ring] = append(out[r.ring], g.keys...)
			}
		}
	}
	return out
}
