// Metrics view: the bytes that each of a tenant's metrics costs, and whether anything reads it.

import { html } from '../lib/ui.js'
import { useLive } from '../live.js'
import { withQuery } from '../api.js'
import { forTenant } from '../audience.js'
import { bytes, count, dateTime, exact, percent, plural, selectorOf } from '../format.js'
import { Figure, Head, Loaded, Missing, None, Notice, Search, Sortable, Tag } from '../parts.js'
import { TenantChoice, TenantList, useNeededTenant } from './tenantchoice.js'
import { setQuery, to } from '../route.js'

const mostRows = 200

/** Each report reads the samples of a whole block, so it is seldom repeated. */
const refreshMs = 600000

/** A metric is unused only after this tracked time without a query. */
const minUnusedMs = 86400000

const text = (a, b) => (a < b ? -1 : a > b ? 1 : 0)

const orders = {
  name: (a, b) => text(a.name, b.name),
  series: (a, b) => b.series - a.series,
  disk: (a, b) => b.disk_bytes_per_day - a.disk_bytes_per_day,
  bytes: (a, b) => b.bytes_per_day - a.bytes_per_day,
  sample: (a, b) => b.bytes_per_sample - a.bytes_per_sample,
  query: (a, b) => !a.isUnused - !b.isUnused || text(a.last_query ?? '', b.last_query ?? ''),
  rules: (a, b) => b.rules - a.rules,
}

export function Metrics({ route }) {
  const tenant = useNeededTenant(route.query.tenant)
  const { match = '' } = route.query, sort = Object.hasOwn(orders, route.query.sort ?? '') ? route.query.sort : 'bytes'
  const report = useLive(forTenant ? withQuery('/tenant/metrics', { tenant }) : tenant && `/tenants/${encodeURIComponent(tenant)}/metrics`, refreshMs)
  return html`
    <${Head} title="Metrics" about="The bytes that each metric costs, and whether anything reads it.">
      <${Search} label="metric name" value=${match} onInput=${(v) => setQuery({ match: v })} />
      <${TenantChoice} value=${tenant} onChange=${(t) => setQuery({ tenant: t })} /><//>
    ${!forTenant && !tenant ? html`<${TenantList} route=${route} />`
      : html`<${Loaded} of=${report}>${(r) => html`<${Report} of=${r} tenant=${tenant} match=${match} sort=${sort} />`}<//>`}`
}

function Report({ of: r, tenant, match, sort }) {
  const sum = (metrics) => metrics.reduce((n, m) => n + m.bytes_per_day, 0)
  const all = r.metrics.map((m) => ({ disk_bytes_per_day: m.bytes_per_day, ...m, isUnused: Boolean(m.unused_since) }))
  const total = sum(all), unused = all.filter((m) => m.isUnused)
  const isKnown = Date.parse(r.time) - Date.parse(r.tracked_since) >= minUnusedMs
  const found = all.filter((m) => m.name.toLowerCase().includes(match.toLowerCase())).sort(orders[sort])
  const column = (by, title, kind) => html`<${Sortable} by=${by} now=${sort} onSort=${(next) => setQuery({ sort: next })} class=${kind}>${title}<//>`
  return html`
    <${Missing} nodes=${r.missing} partial=${r.partial} />
    ${r.metrics.length === 0 ? html`<section class="card"><${None} icon="cardinality" title="No metrics">This tenant has no recent samples.<//></section>` : html`
    <section class="kpis">
      <${Figure} name="metrics" value=${count(r.metrics.length)} note=${r.truncated ? 'without the smallest' : 'until ' + dateTime(Date.parse(r.end))} />
      <${Figure} name="disk per day" value=${bytes(all.reduce((n, m) => n + m.disk_bytes_per_day, 0))} note="one replica's old blocks, without the index" />
      <${Figure} name="bucket per day" value=${bytes(total)} note="plain blocks, without the index" />
      <${Figure} name="unused" value=${isKnown ? percent(sum(unused) / total) : 'unknown'}
        note=${r.tracked_since ? (isKnown ? 'of the bytes' : 'needs a day') + '; tracked since ' + dateTime(Date.parse(r.tracked_since)) : 'some queries may be missing'} />
    </section>
    ${(r.last_unnamed_query || r.unnamed_rules > 0) && html`<${Notice}>Selectors without a metric name may read any metric (last query: ${r.last_unnamed_query ?? 'none'}; ${plural(r.unnamed_rules, 'rule')}).<//>`}
    <section class="card" data-test="metric-costs"><div class="scroll"><table class="folds">
      <thead><tr>${column('name', 'Metric')}${column('series', 'Series', 'num')}${column('disk', 'Disk per day', 'num')}${column('bytes', 'Bucket per day', 'num')}${column('sample', 'Per sample', 'num')}${column('query', 'Last query')}${column('rules', 'Rules', 'num')}<th>Kept for</th></tr></thead>
      <tbody>${found.slice(0, mostRows).map((m) => html`
        <tr key=${m.name}>
          <td><a class="link mono" href=${to('query', { tenant, expr: `count(${selectorOf(m.name)})` })}>${m.name}</a></td>
          <td class="num" data-name="Series">${exact(m.series)}</td>
          <td class="num" data-name="Disk per day">${bytes(m.disk_bytes_per_day)}</td>
          <td class="num" data-name="Bucket per day">${bytes(m.bytes_per_day)} <small class="soft">${percent(m.bytes_per_day / total)}</small></td>
          <td class="num" data-name="Per sample">${m.bytes_per_sample.toFixed(2)} B</td>
          <td data-name="Last query">${m.last_query ?? (r.tracked_since ? 'none' : 'unknown')}${m.isUnused && html` <${Tag}>unused since ${m.unused_since.slice(0, 10)}<//>`}</td>
          <td class="num" data-name="Rules" title=${m.rule_names?.join(', ')}>${exact(m.rules)}</td>
          <td data-name="Kept for">${m.keep.join(', ')}</td>
        </tr>`)}</tbody></table></div></section>
    ${found.length > mostRows && html`<p class="small soft">The first ${mostRows} of ${exact(found.length)} metrics are shown. Sort or search to find the others.</p>`}`}`
}
