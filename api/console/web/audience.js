// The console has two audiences: operators on the operator port, and one tenant on the write port.

export const forTenant = document.documentElement.dataset.audience === 'tenant'

/** The tenant in a URL such as /?tenant=team-a. It is sent as a header, which the node checks against any credential. */
export const namedTenant = (forTenant && new URLSearchParams(location.search).get('tenant')) || ''

/** Whether `muster console` serves the page. */
export const isLocal = document.documentElement.dataset.audience === 'local'

/** The tenants of a token that covers several, once the node has identified the user. */
export let covered = []
export const setCovered = (tenants = []) => { covered = tenants }

/** Selects all covered tenants. */
export const allCovered = '*'

export const unavailable = 'some data is unavailable, or the service is busy: try again, or ask an operator'

// The query API explains outages in terms of nodes and rings, on which a tenant cannot act. The functions below
// reword those explanations. They are not access control.

const rewordings = {
  incomplete: () => unavailable,
  owner_unknown: () => unavailable,
  memory_busy: () => unavailable,
  query_memory: () => 'not enough memory for this query: ask for a shorter range or fewer series, or try again later',
  cancelled_by_tenant: () => 'the query was cancelled by this tenant',
  cancelled_by_operator: () => 'the query was cancelled by an operator',
  tenant_not_covered: (body) => `this link is for tenant ${body.namedTenant}, but your credential covers only ${body.coveredTenants}: sign in as ${body.namedTenant}`,
}

/** Returns the text to show for an error. causes are the node's codes for it, and body is the response. */
export function errorText(text, causes = [], body = {}) {
  const cause = forTenant && causes.find((c) => Object.hasOwn(rewordings, c))
  return cause ? rewordings[cause](body) : text
}

// These warnings are Prometheus' own.
export const tenantWarnings = (all) => [...new Set(all.map((w) => (
  /^(PromQL |results truncated)/.test(w) ? w : 'this result may be incomplete or inexact: an operator can see why')))]
