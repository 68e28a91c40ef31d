// The console has two audiences: operators on the operator port, and one tenant on the write port.

export const forTenant = document.documentElement.dataset.audience === 'tenant'

/** The tenant in a URL such as /?tenant=team-a. It is sent as a header, which the node checks against any credential. */
export const namedTenant = (forTenant && new URLSearchParams(location.search).get('tenant')) || ''

export const unavailable = 'some data is unavailable, or the service is busy: try again, or ask an operator'

// The query API explains outages in terms of nodes and rings, on which a tenant cannot act. The functions below
// reword those explanations. They are not access control.

export const errorText = (text) => (forTenant ? text.replace(/(incomplete answer|the group's owner).*/s, unavailable) : text)

export const tenantWarnings = (all) => [...new Set(all.map((w) => (
  /^(PromQL |results truncated)/.test(w) ? w : 'this result may be incomplete or inexact: an operator can see why')))]
