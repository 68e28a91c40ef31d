package health

import (
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Of the tenants that a node cannot open, its heartbeat has maxClosedCauses with their IDs and causes, and
// maxClosedNames with their short names.
const (
	maxClosedCauses = 5
	maxClosedNames  = 128
)

// ReportClosed adds the tenants that a node cannot open to its heartbeat. cause returns the error of the
// tenant with an index.
func ReportClosed(out *clusterpb.Report, tenants []string, cause func(int) string) {
	out.ClosedTenantsTotal = int64(len(tenants))
	for i, id := range tenants[:min(len(tenants), maxClosedNames)] {
		out.ClosedShortNames = append(out.ClosedShortNames, coverage.ShortName(id))
		if i < maxClosedCauses {
			out.ClosedTenants = append(out.ClosedTenants, &clusterpb.ClosedTenant{Tenant: id, Cause: cause(i)})
		}
	}
}

// closedSet is the tenants that a node cannot open.
type closedSet struct {
	names []uint32 // short names
	// more means that the heartbeat has left out some, so that any tenant may be closed.
	more bool
}

func closedSetOf(r *clusterpb.Report) closedSet {
	if total := r.GetClosedTenantsTotal(); total > 0 {
		return closedSet{r.GetClosedShortNames(), total > int64(len(r.GetClosedShortNames()))}
	}
	older := closedSet{more: len(r.GetClosedTenants()) >= maxClosedCauses} // older releases report no total
	for _, t := range r.GetClosedTenants() {
		older.names = append(older.names, coverage.ShortName(t.GetTenant()))
	}
	return older
}

// has reports whether the heartbeat names a tenant.
func (c closedSet) has(tenant string) bool {
	return len(c.names) > 0 && tenant != "" && slices.Contains(c.names, coverage.ShortName(tenant))
}

// ClosedTenant is a tenant whose writes fail in some slots, because nodes cannot open it.
type ClosedTenant struct {
	Tenant string
	// Slots is how many of its ring's slots get 503.
	Slots int
	Nodes []string // that cannot open it
	Cause string   // on one of them
}

// ClosedTenants finds, by the health reports, the tenants that too few of their replicas have
// opened. It finds only tenants that a report has with their cause; CoverageOf finds all whose queries fail.
func ClosedTenants(s *state.State, healths []*clusterpb.Health) (out []ClosedTenant) {
	closed := map[string]*ClosedTenant{}
	for _, h := range healths {
		for _, c := range h.GetReport().GetClosedTenants() {
			if closed[c.GetTenant()] == nil {
				closed[c.GetTenant()] = &ClosedTenant{Tenant: c.GetTenant(), Cause: c.GetCause()}
			}
		}
	}
	absent := NotHeardFor(healths, ContactTimeout(healths...)).OrElse(RefusingSamples(healths))
	for _, c := range closed {
		r := s.RingByID(s.Tenant(c.Tenant).GetRoute().GetRing())
		if r == nil {
			continue // the tenant was deleted meanwhile
		}
		for _, h := range healths {
			if closedSetOf(h.GetReport()).has(c.Tenant) {
				c.Nodes = append(c.Nodes, h.GetReport().GetNode())
			}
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
