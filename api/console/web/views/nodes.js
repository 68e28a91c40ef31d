// Nodes view: the health and load of each node, with drain and remove actions.

import { html, useState } from '../lib/ui.js'
import { last, timesOf, useHistory, useStatus } from '../live.js'
import { bytes, count, duration, exact, plural, shellWord } from '../format.js'
import { Bar, Change, Head, Icon, Loaded, None, Notice, Search, Sortable, Tag } from '../parts.js'
import { Spark } from '../graph.js'
import { setQuery } from '../route.js'
import { isSilent, stateOf } from './nodestate.js'

const rows = 100
const severity = { bad: 0, warn: 1, good: 2 }

const orders = {
  state: (a, b) => severity[stateOf(a)[0]] - severity[stateOf(b)[0]],
  load: (a, b) => (last(b.history?.cpu_cores) ?? -1) - (last(a.history?.cpu_cores) ?? -1),
  memory: (a, b) => (last(b.history?.memory_bytes) ?? -1) - (last(a.history?.memory_bytes) ?? -1),
  disk: (a, b) => isSilent(a) - isSilent(b) || a.disk_free_bytes - b.disk_free_bytes,
  series: (a, b) => b.series - a.series,
}

export function Nodes({ me, route }) {
  const status = useStatus(), [change, setChange] = useState()
  const { match = '', sort = 'state' } = route.query
  const history = useHistory('node', status.data?.nodes.length > 100 ? 5 : 60) // an hour of history for many nodes is several megabytes
  return html`
    <${Head} title="Nodes" about="Unhealthy nodes are listed first.">
      <${Search} label="name, zone or version" value=${match} onInput=${(v) => setQuery({ match: v })} /><//>
    <${Loaded} of=${status}>${(now) => {
      const found = now.nodes.filter((n) => [n.name, 'zone ' + n.zone, n.version, n.role].some((text) => text.includes(match)))
        .map((n) => ({ ...n, history: history?.nodes?.[n.name] })).sort(orders[sort] || orders.state)
      const most = Math.max(1, ...now.nodes.map((n) => n.series))
      return html`
        <section class="card"><div class="scroll"><table class="folds nodes">
          <thead><tr>
            <${Sortable} by="state" now=${sort} onSort=${(v) => setQuery({ sort: v })}>Node<//>
            <${Sortable} by="load" now=${sort} onSort=${(v) => setQuery({ sort: v })}>CPU<//>
            <${Sortable} by="memory" now=${sort} onSort=${(v) => setQuery({ sort: v })} class="num">Memory<//>
            <${Sortable} by="disk" now=${sort} onSort=${(v) => setQuery({ sort: v })} class="num">Disk<//>
            <${Sortable} by="series" now=${sort} onSort=${(v) => setQuery({ sort: v })} class="num">Series<//>
            <th class="num">Last contact</th><th class="num">Clock</th><th>Version</th><th><span class="hidden">Actions</span></th>
          </tr></thead>
          <tbody>${found.slice(0, rows).map((n) => html`<${Row} key=${n.name} n=${n} now=${now} most=${most} points=${history} me=${me} onChange=${setChange} />`)}</tbody>
        </table></div>
        ${found.length === 0 && html`<${None} icon="search" title="No matching nodes" />`}
        ${found.length > rows && html`<p class="none">${exact(found.length - rows)} more nodes are not shown. Use the search to find them.</p>`}
        </section>`
    }}<//>
    ${change && html`<${Departure} ...${change} onClose=${() => setChange(undefined)} />`}`
}

function Row({ n, now, most, points, me, onChange }) {
  const [kind, icon, text] = stateOf(n), h = n.history
  const silent = isSilent(n) // a silent node's statistics are stale, or zero if it never contacted this leader
  const used = last(h?.disk_used_bytes), free = n.disk_free_bytes
  const clock = Math.abs(n.clock_offset_ms)
  return html`
    <tr class="to" data-test=${'node-' + n.name}>
      <td><div class="row tight"><b>${n.name}</b>
        <${Tag} kind=${kind} icon=${icon}>${text}<//>
        ${n.role === 'leader' && html`<${Tag} icon="leader">leader<//>`}${n.role === 'voter' && html`<${Tag}>voter<//>`}</div>
        <div class="small soft">${n.zone ? 'zone ' + n.zone + ', ' : ''}${n.address}</div>
        ${(n.impaired || n.leaving || n.not_ready_reason || n.diverged) && html`<div class="small">${n.impaired || n.leaving || n.not_ready_reason || n.diverged}</div>`}</td>
      <td data-name="CPU" class="busy"><div class="num small">${silent || last(h?.cpu_cores) == null ? '–' : count(last(h.cpu_cores)) + ' cores'}</div>
        ${h?.cpu_cores && html`<${Spark} times=${timesOf(points, h.cpu_cores)} values=${h.cpu_cores} height=${22} />`}</td>
      <td data-name="Memory" class="num nowrap">${silent ? '–' : bytes(last(h?.memory_bytes))}</td>
      <td data-name="Disk" class="num">${silent ? '–' : html`<span class="nowrap">${bytes(free)} free</span>${used > 0 && html`<${Bar} part=${used / (used + free)} />`}`}</td>
      <td data-name="Series" class="num">${silent ? '–' : html`${count(n.series)}<${Bar} part=${n.series / most} warn=${9} bad=${9} />`}</td>
      <td data-name="Last contact" class="num nowrap">${n.last_contact_ms < 0 ? 'never' : duration(n.last_contact_ms / 1000) + ' ago'}${n.lag > 0 && html`<div class="small soft">${plural(n.lag, 'change')} behind</div>`}</td>
      <td data-name="Clock" class="num nowrap">${silent ? '–' : clock > 5000 ? html`<${Tag} kind="warn" icon="warn">${duration(clock / 1000)} off<//>` : duration(clock / 1000)}</td>
      <td data-name="Version" class="version">${n.version || '–'}</td>
      <td class="wide">${me.can('operator') && html`<${Buttons} n=${n} now=${now} onChange=${onChange} />`}</td>
    </tr>`
}

const Buttons = ({ n, onChange }) => html`
  <div class="row tight" style=${{ flexWrap: 'nowrap' }}>
    ${n.state === 'draining' || n.state === 'removing'
      ? html`<button class="button small" onClick=${() => onChange({ n, kind: n.state === 'draining' ? 'undrain' : 'keep' })}>Keep</button>`
      : html`
        <button class="button small" onClick=${() => onChange({ n, kind: 'drain' })} data-test="drain">Drain</button>
        <button class="button small danger" onClick=${() => onChange({ n, kind: 'remove' })} data-test="remove">Remove</button>`}
  </div>`

const departures = {
  drain: (name) => ({
    title: `Drain ${name}`, verb: 'Drain node', change: { method: 'POST', path: `/cluster/members/${name}/drain`, body: {} }, command: 'muster cluster drain ' + name,
    text: 'The node stops accepting writes from senders so that it can be shut down. The drain ends when it restarts.',
  }),
  undrain: (name) => ({
    title: `Keep ${name} in service`, verb: 'Cancel the drain', change: { method: 'POST', path: `/cluster/members/${name}/undrain`, body: {} }, command: 'muster cluster undrain ' + name,
  }),
  remove: (name) => ({
    title: `Remove ${name}`, verb: 'Remove node', danger: true, change: { method: 'DELETE', path: `/cluster/members/${name}` }, command: 'muster cluster remove ' + name,
    text: 'Its slots and samples move to the other nodes first. You can cancel the removal until they have moved.',
  }),
  keep: (name) => ({
    title: `Keep ${name}`, verb: 'Cancel the removal', change: { method: 'DELETE', path: `/cluster/members/${name}?cancel=true` }, command: `muster cluster remove ${name} --cancel`,
  }),
}

function Departure({ n, kind, onClose }) {
  const { text, ...of } = departures[kind](shellWord(n.name))
  return html`
    <${Change} ...${of} onClose=${onClose} explain=${(answer) => answer.failure_tolerance && html`<${Forecast} of=${answer} />`}>
      ${text && html`<p class="soft">${text}</p>`}<//>`
}

const Forecast = ({ of }) => html`
  <div class="stack">
    <${Notice} kind=${of.failure_tolerance.after < 1 ? 'warn' : 'good'}>
      The cluster tolerates ${plural(of.failure_tolerance.before, 'node failure')} now, and ${of.failure_tolerance.after} afterwards. This node holds ${plural(of.slots, 'slot replica')}.<//>
    ${of.warnings.map((w) => html`<${Notice} kind="warn">${w}<//>`)}
  </div>`
