// Overview: cluster health, failure tolerance and next steps.

import { html } from '../lib/ui.js'
import { timesOf, last, useHistory, useLive, useStatus } from '../live.js'
import { ago, count, duration, exact, plural } from '../format.js'
import { Bar, Card, Command, Figure, Icon, Loaded, Tag } from '../parts.js'
import { isSilent, stateOf } from './nodestate.js'
import { to } from '../route.js'

export function Overview({ me }) {
  const status = useStatus()
  return html`<${Loaded} of=${status}>${(now) => html`
    <${Verdict} now=${now} of=${status} me=${me} />
    <${Figures} />
    <${Activity} now=${now} />
    <${Map} now=${now} />
    <div class="grid"><${Busiest} /><${Latest} /></div>
    <${Begin} now=${now} me=${me} />`}<//>`
}

const silentOf = (now) => now.nodes.filter((n) => isSilent(n) && n.state !== 'drained')

/** Returns the severity, headline and explanation of the cluster's health. `of` is the polled status resource. */
function verdictOf(now, of, me) {
  if (of.error) return ['warn', `${me.node} is not responding`, `This status was last updated ${ago(of.at)}. Open another node's console for the current status.`]
  if (now.incident?.outage) return ['bad', 'Outage: ' + now.incident.cause]
  const silent = silentOf(now)
  if (now.local || !now.leader) return ['bad', 'There is no leader', now.outlook]
  const kind = now.problems?.length ? 'bad' : 'warn'
  if (silent.length === 1) return [kind, silent[0].name + ' is not responding', now.outlook]
  if (silent.length) return [kind, plural(silent.length, 'node') + ' are not responding', now.outlook]
  if (now.problems?.length) return ['bad', now.problems.length === 1 ? 'The cluster has a problem' : `The cluster has ${now.problems.length} problems`, now.outlook]
  if (now.warnings?.length) return ['warn', 'The cluster is working, with warnings', now.outlook]
  return ['good', 'The cluster is healthy', now.outlook]
}

function Verdict({ now, of, me }) {
  const [kind, title, text] = verdictOf(now, of, me)
  const alarms = now.alarms || []
  return html`
    <section class=${'card verdict ' + kind} data-test="verdict">
      <div class="sign"><${Icon} name=${kind} size=${30} /></div>
      <div><h1>${title}</h1>${text && html`<p class="soft">${text}</p>`}</div>
      <${Tolerance} now=${now} />
      ${now.incident?.outage ? html`<${Outage} of=${now.incident} alarms=${alarms} />` : html`
        <${Alarms} all=${alarms} opened=${3} />
        ${now.tolerance_advice && html`<ul class="alarms"><${Alarm} of=${now.tolerance_advice} open kind="info" /></ul>`}`}
    </section>`
}

/** Shows an outage's harmless remedies and its consequences. The findings and the last resort are folded. */
const Outage = ({ of, alarms }) => html`
  <div class="outage stack">
    ${of.next?.map((step) => html`<${Step} of=${step} />`)}
    <div><b>Until then</b><ul class="consequences">${of.consequences.map((text) => html`<li>${text}</li>`)}</ul></div>
    <${Manual} of=${alarms[0]} />
    <details><summary data-test="findings">${plural(alarms.length, 'finding')}</summary><${Alarms} all=${alarms} opened=${0} /></details>
    ${of.last_resort && html`<details><summary data-test="last-resort">Last resort</summary><${Step} of=${of.last_resort} /></details>`}
  </div>`

const Alarms = ({ all, opened }) => html`
  ${all.length > 0 && html`<ul class="alarms">${all.slice(0, 12).map((a, i) => html`<${Alarm} key=${a.text.replace(/\d+/g, '#') + i} of=${a} open=${i < opened} />`)}</ul>`}
  ${all.length > 12 && html`<p class="small soft more">and ${all.length - 12} more: <code>muster cluster status</code> lists them all</p>`}`

const Alarm = ({ of, open, kind = of.problem ? 'bad' : 'warn' }) => html`
  <li data-test="alarm" data-kind=${kind}><${Icon} name=${kind} /><details open=${open}><summary>${of.text}</summary><div class="stack">
    ${of.next?.map((step) => html`<${Step} of=${step} />`)}
    <${Manual} of=${of} />
  </div></details></li>`

const Manual = ({ of }) => of?.manual && html`<a class="small" href=${of.manual} target="_blank" data-test="manual">Read more in the manual</a>`

const Step = ({ of }) => html`<div class="step">${of.text && html`<span class="small soft">${of.text}</span>`}<${Command} text=${of.command} on=${of.on} /></div>`

/** Shows the failure tolerance, the reachable voters and the leader. */
const Tolerance = ({ now }) => html`
  <dl class="tolerance">
    <div><dt>failure tolerance</dt><dd class="num">${plural(now.failure_tolerance, 'node')}</dd></div>
    <div><dt>voters reachable</dt><dd class="num">${now.raft.heard} of ${now.raft.voters}</dd></div>
    <div><dt>leader</dt><dd>${now.leader || 'none'}</dd></div>
  </dl>`

function Figures() {
  const history = useHistory('cluster')
  const c = history?.cluster || {}
  const times = (list) => (history && list ? timesOf(history, list) : [])
  const figure = (name, list, write, more = {}) => html`<${Figure} name=${name} value=${write(last(list))} times=${times(list)} values=${list} ...${more} />`
  return html`
    <section class="kpis" aria-label="the last hour">
      ${figure('samples per second', c.samples_per_second, count)}
      ${figure('active series', c.series, count, { of: '--c2' })}
      ${figure('refused per second', c.refused_per_second, count, { of: '--c5', href: to('tenants', { sort: 'refused' }) })}
      ${figure('late per second', c.late_per_second, count, { of: '--c3' })}
      ${figure('write latency, p99', c.write_seconds_p99, duration, { of: '--c4' })}
      ${figure('queries per second', c.queries_per_second, count, { of: '--c7', href: to('queries') })}
    </section>`
}

/** Returns the moves, departures and repairs in progress. Each has a title, a progress fraction and a text. */
export function activitiesOf(now) {
  const moves = now.rings.filter((r) => r.move && r.move.state !== 'cancelled').map((r) => ({ title: `Slots of ring ${r.name} are moving`, part: r.move.percent / 100, text: r.move.text, ring: r }))
  const leaving = now.nodes.filter((n) => n.leaving).map((n) => ({ title: `${n.name} is leaving`, text: n.leaving }))
  const repairs = now.nodes.filter((n) => n.repair?.since).slice(0, 5).map((n) => ({ title: n.name + (n.repair.backfill ? ' is copying samples' : ' is fetching missed samples'), part: n.repair.percent / 100, text: n.repair.text }))
  return [...moves, ...leaving, ...repairs]
}

function Activity({ now }) {
  const all = activitiesOf(now)
  return all.length > 0 && html`
    <${Card} title="In progress" tools=${html`<a class="link small" href=${to('moves')}>details</a>`}>
      <div class="stack">${all.map((a) => html`
        <div><div class="row tight"><b>${a.title}</b><span class="soft small">${a.text}</span></div>${a.part != null && html`<${Bar} part=${a.part} kind="good" />`}</div>`)}
      </div>
    <//>`
}

/** Shows every node as a tile, grouped by zone. */
function Map({ now }) {
  const zones = new globalThis.Map()
  for (const n of now.nodes) zones.set(n.zone, [...(zones.get(n.zone) || []), n])
  const most = Math.max(1, ...now.nodes.map((n) => n.series))
  const small = now.nodes.length > 36
  const slots = now.rings.reduce((n, r) => n + r.slots, 0), short = now.rings.reduce((n, r) => n + r.short, 0)
  const copies = short ? exact(short) + ' under-replicated' : silentOf(now).length ? 'some with replicas on unresponsive nodes' : 'all fully replicated'
  return html`
    <${Card} title=${plural(now.nodes.length, 'node')} about=${`${exact(slots)} slots, ${copies}`}
      tools=${html`<a class="link small" href=${to('slots')}>slot map</a>`}>
      <div class="zones">${[...zones].sort().map(([zone, nodes]) => html`
        <div class="zone"><h3 class="soft">${zone ? 'zone ' + zone : 'no zone'}</h3><div class=${small ? 'dots' : 'tiles'}>
          ${nodes.map((n) => (small ? html`<${Dot} n=${n} />` : html`<${Tile} n=${n} most=${most} />`))}
        </div></div>`)}
      </div>
    <//>`
}

const Dot = ({ n }) => {
  const [kind, , text] = stateOf(n)
  return html`<a class=${'dot ' + kind} href=${to('nodes', { match: n.name })} title=${n.name + ': ' + text} aria-label=${n.name + ': ' + text} />`
}

const Tile = ({ n, most }) => {
  const [kind, icon, text] = stateOf(n)
  return html`
    <a class=${'tile ' + kind} href=${to('nodes', { match: n.name })} data-test=${'node-' + n.name}>
      <div class="row tight"><b>${n.name}</b>${n.role === 'leader' && html`<span title="leader"><${Icon} name="leader" size=${14} /></span>`}<div class="spread" /><${Tag} kind=${kind} icon=${icon}>${text}<//></div>
      <${Bar} part=${isSilent(n) ? 0 : n.series / most} warn=${9} bad=${9} />
      <div class="row tight small soft num"><span>${isSilent(n) ? '–' : count(n.series)} series</span><span>${exact(n.slots)} slot replicas</span></div>
    </a>`
}

function Busiest() {
  const usage = useLive('/usage?sort=samples_per_second&limit=6', 10000)
  const most = usage.data?.tenants[0]?.samples_per_second || 1
  return html`
    <${Card} title="Busiest tenants" tools=${html`<a class="link small" href=${to('tenants')}>all</a>`}>
      <${Loaded} of=${usage}>${({ tenants }) => (tenants.length === 0 ? html`<p class="soft">No tenants yet.</p>` : html`
        <ul class="ranks">${tenants.map((t) => html`
          <li><a href=${to(['tenants', t.id])}><span>${t.id}</span><b class="num">${count(t.samples_per_second)}/s</b></a><${Bar} part=${t.samples_per_second / most} warn=${9} bad=${9} /></li>`)}</ul>`)}<//>
    <//>`
}

function Latest() {
  const events = useLive('/cluster/events?consistency=local&since=24h', 60000)
  return html`
    <${Card} title="Latest changes" tools=${html`<a class="link small" href=${to('events')}>all</a>`}>
      <${Loaded} of=${events}>${(e) => (e.events.length === 0 ? html`<p class="soft">No changes in the last 24 hours.</p>` : html`
        <ul class="latest">${e.events.slice(-6).reverse().map((v) => html`
          <li key=${v.revision}><span>${v.action} <b>${v.object}</b></span><span class="small soft">${v.actor}, ${ago(v.time)}</span></li>`)}</ul>`)}<//>
    <//>`
}

/** Suggests the next setup steps for a new cluster. */
function Begin({ now, me }) {
  const tenants = useLive('/tenants?limit=1&consistency=local', 30000)
  const steps = []
  if (now.nodes.length < 3) steps.push([`Add ${now.nodes.length === 1 ? 'two more nodes' : 'one more node'} to tolerate a node failure`, `muster token create --role node --uses ${3 - now.nodes.length}`])
  if (tenants.data?.tenants.length === 0) steps.push(['Create a tenant, and a token for its senders', 'muster tenant create team-a && muster tenant token create team-a'])
  return steps.length > 0 && html`
    <${Card} title="Next steps"><ol class="stack">${steps.map(([text, command]) => html`<li class="stack"><span>${text}</span><${Command} text=${command} on=${me.node} /></li>`)}</ol><//>`
}
