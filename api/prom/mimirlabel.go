package prom

import (
	"net/http"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
)

// mimirTenantLabel is the label that Mimir and Cortex add to the series of a query across tenants.
const mimirTenantLabel = "__tenant_id__"

// mimirLabelWarnings returns a warning if a request mentions mimirTenantLabel. Without it, a matcher that excludes a
// tenant would silently include that tenant.
func mimirLabelWarnings(r *http.Request, st *state.State) []string {
	texts := slices.Concat(r.Form["query"], r.Form["match[]"], []string{r.URL.Path})
	if !slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(text, mimirTenantLabel) }) {
		return nil
	}
	return []string{"muster does not add the label " + mimirTenantLabel + ": use " + st.Settings().GetTenantLabel() +
		", which series have if the token covers several tenants"}
}
