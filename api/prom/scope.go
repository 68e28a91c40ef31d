package prom

import (
	"context"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// scope determines which tenants' series a query can see.
type scope struct {
	// tenant is charged for the query. It is also the only tenant that is read, unless all or grant is set.
	tenant   string
	all      bool           // whether the query covers all tenants
	grant    *tenancy.Grant // nil unless the request's token covers several tenants
	operator bool           // whether the request comes from an operator instead of the tenant
	// filter restricts the series of each tenant. It may be empty.
	filter tenancy.Filter
	// membersOnly keeps the query from reading the bucket.
	membersOnly bool
	// forRule is true if the caller has passed its own concurrency limit and obtained a read point.
	forRule bool
	// isResult reports whether the tenant's rules write a metric. It is nil unless a rule reads several tenants.
	isResult func(metric string) bool
	// forCopy is true if the request has CopyHeader.
	forCopy bool
	// tenantLabel is the parameter tenant_label of a request with CopyHeader: labelAdded, labelOmitted or "".
	tenantLabel string
}

// tenantScope returns the scope of a request on the write port.
func tenantScope(ctx context.Context, tenant string) scope {
	if g := tenancy.GrantOf(ctx); g != nil {
		return scope{tenant: g.Owner.GetId(), grant: g}
	}
	return scope{tenant: tenant}
}

// addsTenantLabel reports whether each series gets the tenant label. By default, it does if the query can read several
// tenants.
func (s scope) addsTenantLabel() bool {
	if s.tenantLabel != "" {
		return s.tenantLabel == labelAdded
	}
	return s.all || s.grant != nil
}

// selectsOneTenant reports whether the request names exactly one tenant.
func (s scope) selectsOneTenant() bool {
	return !s.all && (s.grant == nil || len(s.grant.Selected) == 1)
}

// tenants returns the existing tenants in the scope, sorted by ID.
func (s scope) tenants(st *state.State) (out []*clusterpb.Tenant) {
	switch t := st.Tenant(s.tenant); {
	case s.grant != nil:
		return s.grant.Tenants(st)
	case s.all:
		st.WalkTenants("", func(t *clusterpb.Tenant) bool {
			out = append(out, t)
			return true
		})
	case t != nil:
		out = append(out, t)
	}
	return out
}

// primary returns the tenant whose rules the request sees, or "" for all tenants.
func (s scope) primary() string {
	if s.grant != nil {
		return s.grant.Primary()
	}
	return s.tenant
}

// configured returns the IDs of the tenants whose settings apply to the query. The ID "" stands for the defaults.
func (s scope) configured(st *state.State) (ids []string) {
	if s.grant == nil || s.forRule {
		return []string{s.tenant}
	}
	for _, t := range s.tenants(st) {
		ids = append(ids, t.GetId())
	}
	return ids
}

// sharedToken returns the ID of the request's token if that covers several tenants, or else "".
func (s scope) sharedToken() string {
	if s.grant == nil {
		return ""
	}
	return s.grant.Token.GetId()
}
