// Running queries view: lists queries and cancels them.

import { html, useState } from '../lib/ui.js'
import { useLive } from '../live.js'
import { request } from '../api.js'
import { bytes, duration } from '../format.js'
import { Bar, Failure, Head, Icon, Loaded, Missing, None, Tag } from '../parts.js'
import { to } from '../route.js'

export function Queries({ me }) {
  const queries = useLive('/queries', 2000)
  return html`
    <${Head} title="Running queries" about="Across all nodes, longest first." />
    <${Loaded} of=${queries}>${({ queries: all, missing }) => html`
      <${Missing} nodes=${missing} />
      <section class="card">${all.length === 0 ? html`<${None} title="No running queries">Very short queries may finish before they appear here.<//>` : html`
        <ul class="queries">${all.map((q) => html`<${Query} key=${q.id} q=${q} most=${Math.max(...all.map((o) => o.memory_bytes))} me=${me} refresh=${queries.refresh} />`)}</ul>`}</section>`}<//>`
}

function Query({ q, most, me, refresh }) {
  const [state, setState] = useState({})
  const end = async () => {
    setState({ busy: true })
    try {
      await request('/queries/' + encodeURIComponent(q.id), { method: 'DELETE' })
      refresh()
    } catch (error) { setState(error.status === 404 ? {} : { error }) }
  }
  const long = q.seconds > 30 ? 'bad' : q.seconds > 5 ? 'warn' : ''
  return html`
    <li data-test="running-query">
      <div class="stack"><code>${q.query}</code>
        <div class="row tight small soft">
          <${Tag} kind=${long} icon=${q.waiting ? 'pause' : 'running'}>${q.waiting ? 'queued' : 'running'} for ${duration(q.seconds)}<//>
          ${q.all_tenants || !q.tenant ? html`<span>all tenants</span>` : html`<a class="link" href=${to(['tenants', q.tenant])}>${q.tenant}</a>`}
          ${q.range_seconds > 0 && html`<span>over ${duration(q.range_seconds)}${q.step_seconds > 0 && ', every ' + duration(q.step_seconds)}</span>`}
          <span>${q.client || 'unknown client'} from ${q.from}, on ${q.node}</span></div>
        ${state.error && html`<${Failure} of=${state.error} />`}</div>
      <div class="cost"><b class="num nowrap">${bytes(q.memory_bytes)}</b><${Bar} part=${q.memory_bytes / Math.max(1, most)} warn=${9} bad=${9} /></div>
      ${me.can('operator') && html`<button class="button small danger" disabled=${state.busy} onClick=${end} data-test="cancel"><${Icon} name="close" size=${12} />Cancel</button>`}
    </li>`
}
