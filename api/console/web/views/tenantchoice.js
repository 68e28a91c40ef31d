// A tenant picker that searches by name, so it scales to many tenants.

import { html, useEffect, useState } from '../lib/ui.js'
import { useLive } from '../live.js'
import { withQuery } from '../api.js'
import { allCovered, covered, forTenant } from '../audience.js'
import { count } from '../format.js'
import { Card, Loaded, None } from '../parts.js'
import { to } from '../route.js'

const mostListed = 30

/** Returns the path that lists the largest tenants whose names contain a text. */
const largest = (match) => withQuery('/usage', { match, limit: mostListed, sort: 'series' })

export const TenantChoice = forTenant ? CoveredChoice : Choice

/** Offers the tenants of a token that covers several. With `together`, it also offers all of them at once. */
function CoveredChoice({ value, onChange, together }) {
  return covered.length > 0 && html`
    <select aria-label="tenant" value=${value} onChange=${(e) => onChange(e.target.value)} data-test="covered">
      ${together && html`<option value=${allCovered}>all tenants</option>`}${covered.map((id) => html`<option value=${id}>${id}</option>`)}</select>`
}

function Choice({ value, onChange, all }) {
  const [text, setText] = useState(value)
  useEffect(() => setText(value), [value])
  const found = useLive(largest(text === value ? '' : text), 60000)
  const names = found.data?.tenants.map((t) => t.id) || []
  const choose = (next) => {
    setText(next)
    if (names.includes(next)) onChange(next) // an empty value is applied when the field loses focus
  }
  return html`
    <label class="search" style=${{ width: '220px' }}><span class="hidden">tenant</span>
      <input list="tenants" style=${{ paddingLeft: '11px' }} placeholder=${all ? 'all tenants' : 'tenant'} value=${text} data-test="tenant"
        onInput=${(e) => choose(e.target.value)} onChange=${(e) => onChange(e.target.value)} />
      <datalist id="tenants">${names.map((n) => html`<option value=${n} />`)}</datalist></label>`
}

/** Returns the tenant of an operator's view that needs one: the chosen tenant, or else the only tenant. */
export function useNeededTenant(chosen) {
  const tenants = useLive(!forTenant && !chosen && largest(''), 10000).data?.tenants
  return chosen || (tenants?.length === 1 ? tenants[0].id : '')
}

/** Links the largest tenants to the current view. */
export function TenantList({ route }) {
  const found = useLive(largest(''), 10000)
  return html`
    <${Loaded} of=${found}>${({ tenants }) => (tenants.length === 0
    ? html`<section class="card"><${None} icon="tenants" title="No tenants yet"><code>muster tenant create team-a</code> creates one.<//></section>` : html`
      <${Card} title="Choose a tenant" about=${tenants.length === mostListed && 'Search by name for tenants with fewer series.'} name="tenant-list">
        <ul class="latest">${tenants.map((t) => html`
          <li key=${t.id}><a class="link" href=${to(route.path, { ...route.query, tenant: t.id })}>${t.id}</a><span class="soft num">${count(t.series)} series</span></li>`)}</ul>
      <//>`)}<//>`
}
