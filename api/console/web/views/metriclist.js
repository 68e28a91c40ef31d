// A searchable list of the metrics in a time range, with their types and help texts.

import { html, useEffect, useState } from '../lib/ui.js'
import { get, withQuery } from '../api.js'
import { exact, plural } from '../format.js'
import { Card, Loaded, Notice, Search, Tag } from '../parts.js'
import { setQuery } from '../route.js'
import { checkTenant } from './queryrun.js'

const mostMetrics = 50000, mostRows = 200

export function MetricList({ tenant, range, end, match, onChoose }) {
  const [state, setState] = useState({})
  useEffect(() => {
    const abort = new AbortController(), to = end ? +end : Date.now() / 1000
    const finish = (next) => abort.signal.aborted || setState(next)
    setState({})
    load(tenant, to - range, to, abort.signal).then((data) => finish({ data }), (error) => finish({ error }))
    return () => abort.abort()
  }, [tenant, range, end])
  const words = match.toLowerCase().split(/\s+/)
  const found = state.data?.metrics.filter((m) => words.every((word) => `${m.name} ${m.help}`.toLowerCase().includes(word)))
  return html`
    <${Card} title=${found ? plural(found.length, 'metric') : 'Metrics'} name="metrics"
      tools=${html`<${Search} label="name or help text" value=${match} onInput=${(v) => setQuery({ match: v })} />`}>
      <${Loaded} of=${state}>${({ warnings }) => html`
        ${warnings.map((w) => html`<${Notice} kind="warn">${w}<//>`)}
        <ul class="stack metrics">${found.slice(0, mostRows).map((m) => html`
          <li class="row tight"><button class="plain" data-test="metric" onClick=${() => onChoose(m.name)}><code class="link">${m.name}</code></button>
            ${m.type && html`<${Tag}>${m.type}<//>`}<span class="small soft">${m.help}</span></li>`)}</ul>
        ${found.length > mostRows && html`<p class="small soft">The first ${mostRows} of ${exact(found.length)} metrics are shown. Search to find the others.</p>`}`}<//>
    <//>`
}

const list = (path, parameters, signal) => get(withQuery(path, { limit: mostMetrics, partial_response: true, ...parameters }), { signal, timeout: 65000 })

export const listNames = (tenant, start, end, signal) => list('/label/__name__/values', { tenant, start, end }, signal)

async function load(tenant, start, end, signal) {
  const [names, metadata] = await Promise.all([listNames(tenant, start, end, signal), list('/metadata', { tenant, limit_per_metric: 1 }, signal), checkTenant(tenant, signal)])
  const families = new Map(Object.entries(metadata.data))
  const familyOf = (name) => families.get(name) ?? families.get(name.replace(/_(bucket|count|sum|total|created|info)$/, ''))
  return { metrics: names.data.map((name) => ({ name, help: '', ...familyOf(name)?.[0] })), warnings: names.warnings || [] }
}
