package rate

import (
	"cmp"
	"slices"
)

// maxDemands limits the number of tenants reported in a heartbeat. For unreported tenants, each
// node allows the full rate limit.
const maxDemands = 1 << 14

// Demands returns the samples per second, accepted or not, that this node receives from each
// recently active tenant with a rate limit. Tenants are identified by the revision at which they
// were created (view.Tenant.Incarnation), in ascending order.
func (r *Limiter) Demands() (tenants, samples []uint64) {
	type demand struct{ tenant, samples uint64 }
	now := r.now()
	r.mu.RLock()
	all := make([]demand, 0, len(r.tenants))
	for _, x := range r.tenants {
		x.mu.Lock()
		if n := x.offered.rate(now); n >= 1 {
			all = append(all, demand{x.incarnation, uint64(n)})
		}
		x.mu.Unlock()
	}
	r.mu.RUnlock()
	if len(all) > maxDemands {
		slices.SortFunc(all, func(a, b demand) int { return cmp.Compare(b.samples, a.samples) })
		all = all[:maxDemands]
	}
	slices.SortFunc(all, func(a, b demand) int { return cmp.Compare(a.tenant, b.tenant) })
	for _, d := range all {
		tenants, samples = append(tenants, d.tenant), append(samples, d.samples)
	}
	return tenants, samples
}

// SetParts sets the fraction, between 0 and 1, of each tenant's cluster-wide sample rate that
// arrives at this node. The map is keyed by view.Tenant.Incarnation, and the rest argument applies
// to the tenants that this node has not reported. The fractions expire after five seconds; without
// them this node allows each tenant's full limit.
func (r *Limiter) SetParts(of map[uint64]float64, rest float64) {
	r.parts.Store(&nodeParts{at: r.now(), byTenant: of, rest: rest})
}

// Uses calls f for each rate limit of each tenant, with this node's estimate of the fraction of the
// limit that is used cluster-wide.
func (r *Limiter) Uses(f func(tenant, limit string, used float64)) {
	type use struct {
		tenant, limit string
		used          float64
	}
	var all []use
	now := r.now()
	r.mu.RLock()
	for id, x := range r.tenants {
		x.mu.Lock()
		part := r.part(x.incarnation, now)
		for _, l := range x.each() {
			if l.limit > 0 {
				all = append(all, use{id, l.name, l.meter.rate(now) / part / float64(l.limit)})
			}
		}
		x.mu.Unlock()
	}
	r.mu.RUnlock()
	for _, u := range all {
		f(u.tenant, u.limit, u.used)
	}
}
