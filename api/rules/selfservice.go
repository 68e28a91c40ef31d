package rules

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/rulefmt"
	yamlv2 "go.yaml.in/yaml/v2"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/state"
)

// requestTimeout limits both the wait for a tenant's lock and the work under it. The server allows a minute for a
// request's body, which is read after the wait.
const requestTimeout = 45 * time.Second

// Grafana recognizes these texts.
var (
	errNoGroups = refusef(http.StatusNotFound, "no rule groups found")
	errNoGroup  = refusef(http.StatusNotFound, "group does not exist")
)

// statusError is an error with an HTTP status code.
type statusError struct {
	code int
	text string
}

func (e *statusError) Error() string { return e.text }

func refusef(code int, format string, args ...any) error {
	return &statusError{code, fmt.Sprintf(format, args...)}
}

type tenantHandler func(w http.ResponseWriter, r *http.Request, tenant string) error

// TenantRoutes returns the handlers of the ruler routes of Cortex and Mimir, by http.ServeMux pattern. They must run
// behind tenancy.Authenticator.Query.
func (a *API) TenantRoutes() map[string]tenancy.Handler {
	read, change := a.authorized(a.serveRead), a.authorized(a.serveChange)
	routes := map[string]tenancy.Handler{}
	for _, prefix := range []string{"/config/v1/rules", "/prometheus/config/v1/rules", "/api/prom/rules", "/rules"} {
		routes["GET "+prefix] = read
		routes["GET "+prefix+"/{namespace}"] = read
		routes["GET "+prefix+"/{namespace}/{group}"] = read
		routes["POST "+prefix+"/{namespace}"] = change
		routes["DELETE "+prefix+"/{namespace}"] = change
		routes["DELETE "+prefix+"/{namespace}/{group}"] = change
	}
	return routes
}

// CheckSelfService returns an error unless the sender of a request may manage the tenant's rules.
func CheckSelfService(ctx context.Context, st *state.State, tenant string) error {
	t, token := st.Tenant(tenant), tenancy.Token(ctx)
	switch {
	case t == nil:
		return refusef(http.StatusForbidden, "tenant %s does not exist: an operator can create it with `muster tenant create %s`", tenant, tenant)
	case !st.RuleOptions(t).SelfService:
		return refusef(http.StatusForbidden, "tenant %s may not manage its own rules: an operator can allow it with the tenant field rules.self_service", tenant)
	case token != nil && !state.TokenChangesRules(token):
		return refusef(http.StatusForbidden, "the tenant token %s cannot manage rules: `muster tenant token create %s --access rules` creates a token that can", token.GetId(), tenant)
	}
	return nil
}

// authorized wraps a handler with the check of its caller, and sends its error as plain text.
func (a *API) authorized(next tenantHandler) tenancy.Handler {
	return func(w http.ResponseWriter, r *http.Request, tenant string) {
		err := CheckSelfService(r.Context(), a.cluster.State(), tenant)
		if err == nil {
			err = next(w, r, tenant)
		}
		if err == nil {
			return
		}
		code := http.StatusServiceUnavailable
		if refused, ok := errors.AsType[*statusError](err); ok {
			code = refused.code
		}
		if code == http.StatusServiceUnavailable || code == http.StatusTooManyRequests {
			w.Header().Set("Retry-After", "5")
		}
		http.Error(w, err.Error(), code)
	}
}

// serveRead responds with one group, or with a map from namespaces to their groups.
func (a *API) serveRead(w http.ResponseWriter, r *http.Request, tenant string) error {
	unlock, err := a.reads.lock(r.Context(), tenant)
	if err != nil {
		return err
	}
	defer unlock()
	namespace, name := r.PathValue("namespace"), r.PathValue("group")
	found := map[string][]*rulefmt.RuleGroup{}
	for _, d := range a.ruler.Definitions(a.cluster.State(), tenant) {
		if (namespace == "" || d.Namespace == namespace) && (name == "" || d.Group == name) {
			found[d.Namespace] = append(found[d.Namespace], d.Spec)
		}
	}
	switch {
	case len(found) == 0 && name != "":
		return errNoGroup
	case len(found) == 0 && namespace != "":
		return errNoGroups
	}
	w.Header().Set("Content-Type", "application/yaml")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	c := http.NewResponseController(w)
	if c.SetWriteDeadline(time.Now().Add(requestTimeout)) == nil {
		defer func() { _ = c.SetWriteDeadline(time.Time{}) }()
	}
	if name != "" {
		sendYAML(w, found[namespace][0])
		return nil
	}
	if len(found) == 0 { // Alloy does not start until this listing succeeds
		sendYAML(w, found)
	}
	for _, key := range slices.Sorted(maps.Keys(found)) { // encoding each namespace separately needs less memory
		sendYAML(w, map[string]any{key: found[key]})
	}
	return nil
}

// sendYAML writes a part of a response. It aborts the connection on failure, because truncated YAML can be valid.
func sendYAML(w http.ResponseWriter, v any) {
	encoder := yamlv2.NewEncoder(w)
	if encoder.Encode(v) != nil || encoder.Close() != nil {
		panic(http.ErrAbortHandler)
	}
}
