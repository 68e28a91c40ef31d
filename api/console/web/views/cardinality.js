// Cardinality view: the metrics, labels and values with the most series and the most growth.

import { html } from '../lib/ui.js'
import { useLive } from '../live.js'
import { withQuery } from '../api.js'
import { forTenant } from '../audience.js'
import { ago, bytes, count, exact, percent } from '../format.js'
import { Card, Figure, Head, Loaded, None, Notice } from '../parts.js'
import { TenantChoice } from './tenantchoice.js'
import { setQuery, to } from '../route.js'

const most = 15

const lists = [
  ['newSeriesCountByMetricName', 'Fastest-growing metrics', 'new series in the last hour', 'metric'],
  ['seriesCountByMetricName', 'Metrics with the most series', 'series', 'metric'],
  ['newSeriesCountByLabelValuePair', 'Fastest-growing label values', 'new series in the last hour', 'pair'],
  ['seriesCountByLabelValuePair', 'Most common label values', 'series', 'pair'],
  ['labelValueCountByLabelName', 'Labels with the most values', 'values', 'label'],
  ['memoryInBytesByLabelName', 'Labels using the most memory', 'bytes of text', 'label'],
]

export function Cardinality({ route }) {
  const tenant = route.query.tenant || ''
  const stats = useLive(withQuery('/status/tsdb', { tenant, limit: 4 * most }), 30000)
  return html`
    <${Head} title="Cardinality" about=${forTenant ? 'Series with samples in the last few hours.' : 'Series in memory on the nodes, not counting replicas.'}><${TenantChoice} value=${tenant} all onChange=${(t) => setQuery({ tenant: t })} /><//>
    <${Loaded} of=${stats}>${({ data, warnings }) => html`
      ${warnings?.map((w) => html`<${Notice} kind="warn">${w}<//>`)}
      ${data.headStats.numSeries === 0 ? html`<section class="card"><${None} icon="cardinality" title="No series">No samples were received in the last few hours.<//></section>` : html`
      <${Summary} data=${data} />
      <div class="columns">
        ${!tenant && data.seriesCountByTenant && html`<${Ranks} title="Tenants with the most series" unit="series" list=${data.seriesCountByTenant} total=${data.headStats.numSeries} address=${(name) => to('cardinality', { tenant: name })} />`}
        ${lists.map(([key, title, unit, kind]) => html`
          <${Ranks} key=${key} name=${key} title=${title} unit=${unit} list=${data[key]} total=${unit === 'series' ? data.headStats.numSeries : 0} address=${(name) => to('query', { tenant, expr: expression(kind, name) })} />`)}
      </div>`}`}<//>`
}

function Summary({ data }) {
  const recent = (data.newSeriesCountByMetricName || []).reduce((n, m) => n + m.value, 0)
  return html`
    <section class="kpis">
      <${Figure} name="series" value=${count(data.headStats.numSeries)} note=${exact(data.headStats.numSeries)} />
      <${Figure} name="label pairs" value=${count(data.headStats.numLabelPairs)} />
      ${data.newSeriesSince && html`<${Figure} name="new series in the metrics below" value=${count(recent)} note=${'since ' + ago(data.newSeriesSince)} />`}
    </section>`
}

/** A list ranked by value. It omits __name__ pairs, because metrics have their own lists. */
function Ranks({ title, unit, list, total, address, name }) {
  const shown = (list || []).filter((e) => !e.name.startsWith('__name__=')).slice(0, most)
  if (shown.length === 0) return null
  const highest = Math.max(1, ...shown.map((e) => e.value))
  const write = unit.startsWith('bytes') ? bytes : count
  return html`
    <${Card} title=${title} about=${unit} name=${name}><ul class="ranks">${shown.map((e) => html`
      <li key=${e.name}><a href=${address(e.name)}><span class="mono">${e.name}</span><b class="num nowrap">${write(e.value)}${total > 0 && html`<small class="soft"> ${percent(e.value / total)}</small>`}</b></a>
        <div class="bar" aria-hidden="true"><i style=${{ width: (100 * e.value) / highest + '%' }} /></div></li>`)}</ul><//>`
}

/** Returns a query that breaks down a list entry. */
function expression(kind, name) {
  const quoted = (text) => '"' + text.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n') + '"'
  if (kind === 'metric') return `count by (job) ({__name__=${quoted(name)}})`
  const [label, ...value] = name.split('=')
  const safe = /^[a-zA-Z_]\w*$/.test(label) ? label : quoted(label)
  if (kind === 'label') return `topk(20, count by (${safe}) ({${safe}!=""}))`
  return `topk(20, count by (__name__) ({${safe}=${quoted(value.join('='))}}))`
}
