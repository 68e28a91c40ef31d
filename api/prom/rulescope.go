package prom

import (
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// WithAlso implements ruler.Reader.
func (r RuleReads) WithAlso(isResult func(metric string) bool) ruler.Reader {
	r.isResult = isResult
	return r
}

// scopeOf returns the scope of a tenant's rules in the current control state.
func (r RuleReads) scopeOf(tenant string) scope {
	st := r.API.cfg.State()
	owner := st.Tenant(tenant)
	if r.isResult == nil || len(state.RulesAlso(owner)) == 0 {
		return scope{tenant: tenant}
	}
	return scope{tenant: tenant, grant: tenancy.WholeGrant(owner, state.RulesToken(st, owner)), isResult: r.isResult}
}

// readsStoredLabels reports whether a selector reads only one tenant, without adding the tenant label. In a rule that
// reads several tenants, a selector does so if it names a result of the owner's rules.
func (s scope) readsStoredLabels(ms []*labels.Matcher) bool {
	return !s.addsTenantLabel() || s.isResult != nil && s.isResult(ruler.Read{Matchers: ms}.Name())
}

// storedLabelTenants returns the tenant of a selector for which readsStoredLabels is true, if that tenant exists.
func (q *query) storedLabelTenants() []*clusterpb.Tenant {
	return slices.DeleteFunc(q.tenants(nil), func(t *clusterpb.Tenant) bool { return q.scope.forRule && t.GetId() != q.scope.tenant })
}
