package health

import (
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ClosedTenant is a tenant whose writes fail in some slots, because nodes cannot open it.
type ClosedTenant struct {
	Tenant string
	// Slots is how many of its ring's slots get 503.
	Slots int
	Nodes []string // that cannot open it
	Cause string   // on the first of them
}

// ClosedTenants finds, by the health reports, the tenants that too few of their replicas have
// opened. The reports name only some if there are many.
func ClosedTenants(s *state.State, healths []*clusterpb.Health) (out []ClosedTenant) {
	closed := map[string]*ClosedTenant{}
	for _, h := range healths {
		for _, c := range h.GetReport().GetClosedTenants() {
			if closed[c.GetTenant()] == nil {
				closed[c.GetTenant()] = &ClosedTenant{Tenant: c.GetTenant(), Cause: c.GetCause()}
			}
			closed[c.GetTenant()].Nodes = append(closed[c.GetTenant()].Nodes, h.GetReport().GetNode())
		}
	}
	absent := NotHeardFor(healths, ContactTimeout(healths...)).OrElse(RefusingSamples(healths))
	for _, c := range closed {
		r := s.RingByID(s.Tenant(c.Tenant).GetRoute().GetRing())
		if r == nil {
			continue // the tenant was deleted meanwhile
		}
		c.Slots = countSlots(s, r, absent.OrElse(func(m *clusterpb.Member) string {
			if slices.Contains(c.Nodes, m.GetName()) {
				return "cannot open the tenant"
			}
			return ""
		})).Unwritable
		if c.Slots > countSlots(s, r, absent).Unwritable {
			slices.Sort(c.Nodes)
			out = append(out, *c)
		}
	}
	slices.SortFunc(out, func(a, b ClosedTenant) int { return strings.Compare(a.Tenant, b.Tenant) })
	return out
}
