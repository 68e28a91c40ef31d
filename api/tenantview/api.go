// Package tenantview serves the reports that a tenant may read about itself on the write port.
//
// They come from the operators' reports, which name nodes and other tenants. Each response therefore has its own type
// and is filled field by field, so that a new field for operators does not reach tenants.
package tenantview

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// sendTimeout limits how long a client that does not read its response counts as a running query.
const sendTimeout = 30 * time.Second

// API holds the sources of the reports. All fields are required.
type API struct {
	State func() *state.State
	// Admit runs a handler under the timeout and the concurrency limit of queries.
	Admit      func(w http.ResponseWriter, r *http.Request, tenant string, serve http.HandlerFunc)
	Usage      func(context.Context, *state.State, *clusterpb.Tenant) usage.OneTenant
	Metrics    func(context.Context, *state.State, *clusterpb.Tenant) usage.Metrics
	Refusals   func(ctx context.Context, tenant string) admin.Refusals
	RuleGroups func(ctx context.Context, tenant string) []rules.GroupSummary
	Disruption func(*state.State, *clusterpb.Tenant) *clusterstatus.Disruption
}

// Routes returns the handlers by http.ServeMux pattern. They must run behind tenancy.Authenticator.Query.
func (a API) Routes() map[string]tenancy.Handler {
	return map[string]tenancy.Handler{
		"GET /api/v1/tenant/usage":       a.admitted(a.usageOf),
		"GET /api/v1/tenant/metrics":     a.admitted(a.metricsOf),
		"GET /api/v1/tenant/refusals":    a.admitted(a.refusalsOf),
		"GET /api/v1/tenant/rule-groups": a.admitted(a.ruleGroupsOf),
	}
}

type identity struct {
	ID string `json:"id"`
	// State is "unknown" for a tenant that does not exist.
	State string `json:"state"`
	// Authenticated is false if a header or the default tenant identified the caller.
	Authenticated bool              `json:"authenticated"`
	Limits        *clusterpb.Limits `json:"limits,omitempty"`
	// CreatedMS distinguishes the tenant from a deleted one with the same ID.
	CreatedMS int64 `json:"created_ms,omitempty"`
	// Tenants has the sorted IDs that the credential covers. It is omitted for a credential of one tenant.
	Tenants []string `json:"tenants,omitempty"`
	// Match is the request's whole filter, and Labels has the labels of its token. With a filter, Limits is omitted.
	admin.Binding
	// Disruption is omitted while all nodes work.
	Disruption *clusterstatus.Disruption `json:"disruption,omitempty"`
	// Warnings names the selected tenants whose state, limits and disruption the response leaves out.
	Warnings []string `json:"warnings,omitempty"`
}

// ServeIdentity describes the caller. It asks no other node, so a tenant can sign in while its queries are queued. It
// may run behind tenancy.Authenticator.FilteredQuery.
func (a API) ServeIdentity(w http.ResponseWriter, r *http.Request, tenant string) {
	params, malformed := url.ParseQuery(r.URL.RawQuery)
	filter, err := tenancy.RequestFilter(r.Context(), params, nil)
	if err := cmp.Or(malformed, err); err != nil {
		send(w, http.StatusBadRequest, map[string]string{"status": "error", "errorType": "bad_data", "error": err.Error()})
		return
	}
	st := a.State()
	out := identity{ID: tenant, State: "unknown", Authenticated: tenancy.Authenticated(r.Context())}
	if g := tenancy.GrantOf(r.Context()); g != nil {
		out.Tenants = g.Covered(st)
		out.Warnings = tenancy.OneTenantWarnings(r.Context(), st)
	}
	if t := st.Tenant(tenant); t != nil {
		out.State = state.TenantStateText(t.GetState())
		out.CreatedMS = t.GetCreatedMs()
		out.Limits = admin.EffectiveLimits(st, t)
		out.Disruption = a.Disruption(st, t)
	}
	if len(filter) > 0 {
		out.Binding = admin.Binding{Labels: state.TokenLabels(tenancy.Token(r.Context())), Match: filter.String()}
		out.Limits = nil
	}
	send(w, http.StatusOK, out)
}

// admitted returns the handler of a report that asks all members.
func (a API) admitted(report func(context.Context, *clusterpb.Tenant) any) tenancy.Handler {
	return func(w http.ResponseWriter, r *http.Request, tenant string) {
		t := a.State().Tenant(tenant)
		if t == nil {
			send(w, http.StatusNotFound, map[string]string{"status": "error", "errorType": "not_found", "error": "tenant " + tenant + " does not exist"})
			return
		}
		a.Admit(w, r, tenant, func(w http.ResponseWriter, r *http.Request) { send(w, http.StatusOK, report(r.Context(), t)) })
	}
}

func send(w http.ResponseWriter, code int, body any) {
	c := http.NewResponseController(w)
	if c.SetWriteDeadline(time.Now().Add(sendTimeout)) == nil {
		defer func() { _ = c.SetWriteDeadline(time.Time{}) }()
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store") // all tenants use the same URLs
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(body) // the client may have disconnected
}
