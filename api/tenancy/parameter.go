package tenancy

import (
	"net/url"
	"slices"
)

// WarningHeader carries warnings, because not every response has a place for them in its body.
const WarningHeader = "Muster-Warning"

// ParameterWarnings returns a warning if the parameter `tenant`, which only the operator port uses, differs from
// the request's tenant. The text does not depend on the parameter's value.
func ParameterWarnings(params url.Values, tenant string) []string {
	if !slices.ContainsFunc(params["tenant"], func(named string) bool { return named != tenant }) {
		return nil
	}
	return []string{"the tenant parameter is ignored on this port, and the request was for tenant " + tenant +
		": use the other tenant's credentials or, with tenant_auth=header, the THANOS-TENANT header"}
}
