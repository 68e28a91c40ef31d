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

// route is a period in which a tenant was assigned to the same slots of one ring. Times
// are Unix milliseconds. The end times are math.MaxInt64 while the ring may still receive the
// tenant's writes.
type route struct {
	ring    *state.Ring
	table   *ring.Table // the tenant's slots; see ring.Table.For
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
		out = append(out, route{routeRing, st.TableOf(t, r), ring.Period{Begin: r.GetBeginMs(), End: end}, newest})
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
// tenant's ring assignments, and neither received any under the others. If the routes differ in
// their number of slots, the result uses the highest, because each of those slots is part of one slot
// of a smaller table.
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
	// routes lists the rings to which all tenants in the group were assigned over time. Only the
	// start of the first assignment may differ between the tenants, and the earliest is used.
	routes []route
}

// tenantsByRoutes returns the tenants that may have samples in the given minutes and write period,
// grouped by their ring assignments since that period. It omits tenants whose samples in these
// minutes have expired.
func (h *fetcher) tenantsByRoutes(st *state.State, in diff.Minutes, written ring.Period) (out []tenantGroup) {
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
		shards := r.table.Shards()
		for _, n := range []int64{int64(r.ring.Spec.GetId()), int64(shards.First), int64(shards.Count), int64(r.table.Ended()), r.written.End, r.newestSample} {
			key = binary.AppendVarint(key, n)
		}
	}
	return string(key)
}

// placement identifies the slots that some tenants use or have used.
type placement struct {
	ring  *state.Ring
	table *ring.Table
}

// tenantsByPlacement returns the same tenants as tenantsByRoutes, grouped by their slots.
func (h *fetcher) tenantsByPlacement(st *state.State, in diff.Minutes, written ring.Period) map[placement][]tsdb.Key {
	out := map[placement][]tsdb.Key{}
	for _, g := range h.tenantsByRoutes(st, in, written) {
		for i, r := range g.routes {
			p := (placement{r.ring, r.table})
			if !slices.ContainsFunc(g.routes[:i], func(earlier route) bool { return earlier.table == r.table }) {
				out[p] = append(out[p], g.keys...)
			}
		}
	}
	return out
}

// request is a list of tenants to compare in the same slots and minutes.
type request struct {
	slotMinutes
	keys []tsdb.Key
}

// requests collects comparisons with one member. Slots are numbered within each tenant's shards, so
// tenants on different slots of the ring, such as all those with one shard, can share a request.
type requests struct {
	list  []*request
	index map[string]*request
}

func (r *requests) add(in slotMinutes, keys []tsdb.Key) {
	if len(keys) == 0 || in.slots.Empty() {
		return
	}
	id := binary.AppendUvarint(nil, uint64(in.slots.Total))
	id = append(id, in.slots.Bits...)
	for n := range in.minutes.All() {
		id = binary.AppendVarint(id, n)
	}
	one := r.index[string(id)]
	if one == nil {
		one = (&request{slotMinutes: in})
		if r.index == nil {
			r.index = map[string]*request{}
		}
		r.index[string(id)], r.list = one, append(r.list, one)
	}
	one.keys = append(one.keys, keys...)
}
