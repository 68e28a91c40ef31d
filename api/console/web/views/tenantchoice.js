// A tenant picker that searches by name, so it scales to many tenants.

import { html, useEffect, useState } from '../lib/ui.js'
import { useLive } from '../live.js'
import { withQuery } from '../api.js'
import { allCovered, covered, forTenant } from '../audience.js'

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
  const found = useLive(withQuery('/usage', { match: text === value ? '' : text, limit: 30, sort: 'series' }), 60000)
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
