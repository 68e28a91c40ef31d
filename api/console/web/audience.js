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

const rewordings = [
  [/(incomplete answer|the group's owner).*/s, unavailable],
  [/(not enough memory for this query).*/s, '$1: ask for a shorter range or fewer series, or try again later'],
  [/(query was cancelled by )(tenant )?.*/s, (_, start, own) => start + (own ? 'this tenant' : 'an operator')],
  [/^the tenant header names (".*"), but .* (".*").*/s, 'this link is for tenant $1, but your credential belongs to $2: sign in as $1'],
  [/^the tenant header names (".*"), but the token/, 'this link is for tenant $1, but your token'],
]

export const errorText = (text) => (forTenant ? rewordings.reduce((result, pair) => result.replace(...pair), text) : text)

export const tenantWarnings = (all) => [...new Set(all.map((w) => (
  /^(PromQL |results truncated)/.test(w) ? w : 'this result may be incomplete or inexact: an operator can see why')))]
