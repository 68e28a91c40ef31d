package tenancy

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A Grant describes the tenants of a request whose token covers several tenants.
type Grant struct {
	Owner *clusterpb.Tenant
	Token *clusterpb.TenantToken
	// Selected has the sorted IDs of the tenants that a read covers, among which may be state.AllTenants. It is never empty.
	Selected []string
}

// GrantOf returns the request's Grant, or nil unless its token covers several tenants.
func GrantOf(ctx context.Context) *Grant { return identityOf(ctx).grant }

// Covers reports whether the token covers this incarnation of a tenant, which may be nil.
func (g *Grant) Covers(t *clusterpb.Tenant) bool {
	if t.GetId() == g.Owner.GetId() {
		return t.GetIncarnation() == g.Owner.GetIncarnation()
	}
	return state.AlsoCovers(g.Token, t)
}

// Covered returns the sorted IDs of all tenants that the token covers.
func (g *Grant) Covered(st *state.State) []string {
	ids := append(state.AlsoCovered(st, g.Token), g.Owner.GetId())
	slices.Sort(ids)
	return state.ExpandTenants(st, ids)
}

// Tenants returns the selected tenants that the token covers in st.
func (g *Grant) Tenants(st *state.State) (out []*clusterpb.Tenant) {
	for _, id := range state.ExpandTenants(st, g.Selected) {
		if t := st.Tenant(id); g.Covers(t) {
			out = append(out, t)
		}
	}
	return out
}

// Primary returns the tenant of the routes that serve only one: the owner if it is selected, or else the first
// selected tenant.
func (g *Grant) Primary() string {
	if slices.Contains(g.Selected, g.Owner.GetId()) {
		return g.Owner.GetId()
	}
	return g.Selected[0]
}

// OneTenantWarnings returns a warning for a route that serves only the primary tenant, if the request selects others.
func OneTenantWarnings(ctx context.Context, st *state.State) []string {
	g := GrantOf(ctx)
	if g == nil {
		return nil
	}
	primary := g.Primary()
	var omitted []string
	for _, t := range g.Tenants(st) {
		if t.GetId() != primary {
			omitted = append(omitted, t.GetId())
		}
	}
	if len(omitted) == 0 {
		return nil
	}
	return []string{"this response covers only tenant " + primary + ", and leaves out " + state.ShortList(omitted) +
		": name one tenant per request in the X-Scope-OrgID header"}
}

// WholeGrant returns the Grant of a read that selects all of a token's tenants.
func WholeGrant(owner *clusterpb.Tenant, token *clusterpb.TenantToken) *Grant {
	g := &Grant{Owner: owner, Token: token, Selected: []string{owner.GetId()}}
	// Deleted tenants are included, because this node may not know yet that one was undeleted.
	for _, c := range token.GetAlso() {
		g.Selected = append(g.Selected, c.GetId())
	}
	slices.Sort(g.Selected)
	return g
}

// newGrant selects the tenants in a header such as "a|b", or all of the token's tenants if the header is empty.
func newGrant(st *state.State, owner *clusterpb.Tenant, token *clusterpb.TenantToken, header string, write bool) (*Grant, *refusal) {
	g := &Grant{Owner: owner, Token: token, Selected: []string{owner.GetId()}}
	if header == "" && write {
		return g, nil
	}
	if header == "" {
		return WholeGrant(owner, token), nil
	}
	named := map[string]bool{}
	for id := range strings.SplitSeq(header, "|") {
		if !g.Covers(st.Tenant(id)) {
			covered := state.ShortList(g.Covered(st))
			return nil, refuse(http.StatusForbidden, "the tenant header names %s, but the token covers only %s%s",
				state.Quote(id), covered, frontendHint(id)).notCovered(state.Quote(id), covered)
		}
		named[id] = true
	}
	if write && len(named) > 1 {
		return nil, refuse(http.StatusBadRequest, "the tenant header of a write names several tenants: remove it, and use the setting split_tenant_label").asFinal()
	}
	g.Selected = slices.Sorted(maps.Keys(named))
	return g, nil
}
