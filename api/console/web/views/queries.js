// Query activity view: lists running and recent queries, and cancels running queries.

import { html, useState } from '../lib/ui.js'
import { useLive } from '../live.js'
import { request, withQuery } from '../api.js'
import { errorText, forTenant } from '../audience.js'
import { ago, bytes, duration, exact } from '../format.js'
import { Bar, Card, Failure, Head, Icon, Loaded, Missing, None, Switch, Tag } from '../parts.js'
import { TenantChoice } from './tenantchoice.js'
import { setQuery, to } from '../route.js'

export function Queries({ me, route }) {
  const tenant = forTenant && route.query.tenant
  const queries = useLive(withQuery('/queries', { tenant }), 2000)
  return html`
    <${Head} title="Query activity" about=${`Running and recent queries ${forTenant ? 'of this tenant' : 'across all nodes'}.`}>
      ${forTenant && html`<${TenantChoice} value=${tenant} onChange=${(t) => setQuery({ tenant: t })} />`}<//>
    <${Loaded} of=${queries}>${({ queries: all, missing, recent }) => html`
      <${Missing} nodes=${missing} />
      <${Card} title="Running" about="Longest first." flush>${all.length === 0 ? html`<${None} title="No running queries">Very short queries may finish before they appear here.<//>` : html`
        <ul class="queries">${all.map((q) => html`<${Query} key=${q.id} q=${q} most=${Math.max(...all.map((o) => o.memory_bytes))} me=${me} tenant=${tenant} refresh=${queries.refresh} />`)}</ul>`}<//>
      ${recent && html`<${Recent} lists=${recent} />`}`}<//>`
}

const about = { slowest: '100 ms or more, longest first.', largest: '1 MiB or more, most memory first.', failed: 'Newest first.' }

function Recent({ lists }) {
  const [shown, setShown] = useState('slowest')
  const options = [['slowest', 'Slowest'], ['largest', 'Largest'], ['failed', 'Failed']].map(([key, name]) => [key, `${name} (${lists[key].length})`])
  const list = lists[shown]
  const most = Math.max(1, ...list.map((q) => q.memory_bytes))
  return html`
    <${Card} title="Last hour" about=${about[shown]} name="recent-queries" flush tools=${html`<${Switch} label="List" value=${shown} options=${options} onChange=${setShown} />`}>
      ${list.length === 0 ? html`<${None} title="No such queries in the last hour" />` : html`
        <ul class="queries">${list.map((q) => html`<${Finished} q=${q} most=${most} />`)}</ul>`}<//>`
}

const Finished = ({ q, most }) => html`
  <li data-test="finished-query">
    <div class="stack"><code>${q.query || q.endpoint}</code>
      <div class="row tight small soft">
        <${Tag} kind=${q.error ? 'bad' : ''}>${q.error ? 'failed after' : 'took'} ${duration(q.seconds)}<//>
        <${Tag}>${exact(q.series)} series<//>
        ${q.cached_steps > 0 && html`<${Tag}>${exact(q.cached_steps)} cached steps<//>`}
        ${q.pieces > 0 && html`<${Tag}>${exact(q.pieces)} pieces<//>`}
        <${Tag}>${q.endpoint}<//>
        <${Origin} q=${q} />
        <span>· ${ago(q.finished)}</span></div>
      ${q.error && html`<span class="small error">${errorText(q.error, q.causes)}</span>`}</div>
    <div class="cost"><b class="num nowrap">${bytes(q.memory_bytes)}</b><${Bar} part=${q.memory_bytes / most} warn=${9} bad=${9} /></div>
  </li>`

/** A query's tenant, time range, client and node. */
const Origin = ({ q }) => html`
  ${forTenant ? null : q.all_tenants || !q.tenant ? html`<span>all tenants</span>` : html`<a class="link" href=${to(['tenants', q.tenant])}>${q.tenant}</a>`}
  ${q.range_seconds > 0 && html`<span>over ${duration(q.range_seconds)}${q.step_seconds > 0 && ', every ' + duration(q.step_seconds)}</span>`}
  <span>${q.client || 'unknown client'}${!forTenant && ` from ${q.from}, on ${q.node}`}</span>`

function Query({ q, most, me, tenant, refresh }) {
  const [state, setState] = useState({})
  const end = async () => {
    setState({ busy: true })
    try {
      await request('/queries/' + encodeURIComponent(q.id), { method: 'DELETE', tenant })
      refresh()
    } catch (error) { setState(error.status === 404 ? {} : { error }) }
  }
  const long = q.seconds > 30 ? 'bad' : q.seconds > 5 ? 'warn' : ''
  return html`
    <li data-test="running-query">
      <div class="stack"><code>${q.query}</code>
        <div class="row tight small soft">
          <${Tag} kind=${long} icon=${q.waiting ? 'pause' : 'running'}>${q.waiting ? 'queued' : 'running'} for ${duration(q.seconds)}<//>
          <${Origin} q=${q} /></div>
        ${state.error && html`<${Failure} of=${state.error} />`}</div>
      <div class="cost"><b class="num nowrap">${bytes(q.memory_bytes)}</b><${Bar} part=${q.memory_bytes / Math.max(1, most)} warn=${9} bad=${9} /></div>
      ${(forTenant || me.can('operator')) && html`<button class="button small danger" disabled=${state.busy} onClick=${end} data-test="cancel"><${Icon} name="close" size=${12} />Cancel</button>`}
    </li>`
}
