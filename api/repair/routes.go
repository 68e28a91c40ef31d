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

// route is a period in which one ring received a tenant's writes. Times are Unix milliseconds, and the
// ends are math.MaxInt64 until the route is closed.
type route struct {
	ring    uint64
	table   *ring.Table
	written ring.Period
	// newestSample is the latest timestamp of a sample that was written by the route.
	newestSample int64
}

// routesOf returns the routes that a tenant's writes took from a time on, the oldest first.
func routesOf(st *state.State, t *clusterpb.Tenant, since int64) (out []route) {
	for _, r := range append(slices.Clone(t.GetPastRoutes()), t.GetRoute()) {
		of := st.RingByID(r.GetRing())
		if closedBefore(r, since) || of == nil || of.Table == nil {
			continue
		}
		end, newest := int64(math.MaxInt64), int64(math.MaxInt64)
		if r.GetClosed() != 0 {
			end = max(r.GetEndMs(), r.GetClosedMs())
			newest = end + st.TenantConfig(t).FutureWindow + clockSlack.Milliseconds()
		}
		out = append(out, route{r.GetRing(), of.Table, ring.Period{Begin: r.GetBeginMs(), End: end}, newest})
	}
	return out
}

// closedBefore says that no write went by the route from a time on.
func closedBefore(r *clusterpb.Route, ms int64) bool {
	return r.GetClosed() != 0 && max(r.GetEndMs(), r.GetClosedMs()) < ms
}

// clip returns the part of a period of writes that lies within the route. A period before the route is
// extended to the route's begin: it may be the time of late samples, or the leader's clock was ahead.
func (r route) clip(p ring.Period) ring.Period {
	if p.End < r.written.Begin {
		return ring.Period{Begin: p.Begin, End: r.written.Begin}
	}
	end := min(p.End, r.written.End)
	return ring.Period{Begin: min(max(p.Begin, r.written.Begin), end), End: end}
}

// equalSlots returns the slots in which two stores got the same writes of a period that lasts until now: on
// at least one route both got all writes, and on the other routes neither got any. If the rings differ in
// size, these are slots of the largest ring, each of which is a part of one slot of a smaller ring.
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

// tenantGroup is tenants that are compared in one request.
type tenantGroup struct {
	keys []tsdb.Key
	// routes are equal for all of the tenants, except that the first route begins with the oldest tenant.
	routes []route
}

// tenantsByRoutes returns the tenants that may have samples of some minutes, written in a period, grouped by
// their routes since then. Tenants whose samples of these minutes have expired are left out.
func (h *Healer) tenantsByRoutes(st *state.State, in diff.Minutes, written ring.Period) (out []tenantGroup) {
	_, maxt := in.Range()
	now := h.cfg.EarliestTime().UnixMilli()
	groups := map[string]int{}
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		routes := routesOf(st, t, written.Begin)
		if keep := st.TenantConfig(t).Retention; len(routes) == 0 || keep > 0 && maxt < now-keep {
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

// groupKey encodes routes without the begin of the first route, which differs for nearly all tenants.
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

// tenantsByRing returns the tenants of tenantsByRoutes by the IDs of their rings.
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
