// Moves view: the cause, progress and remaining time of slot moves and repairs.

import { html, useRef } from '../lib/ui.js'
import { useLive, useStatus } from '../live.js'
import { ago, count, duration, exact, plural, shellWord } from '../format.js'
import { Advice, Bar, Card, Command, Head, Icon, Loaded, None, Tag } from '../parts.js'
import { to } from '../route.js'

export function Moves() {
  const status = useStatus()
  return html`
    <${Head} title="Moves and repairs" about="Slots move after a node joins or leaves, and when a ring is rebalanced. A node that was down fetches the samples it missed, and copying restores the replicas of a removed node or a lost disk. Writes and queries continue meanwhile." />
    <${Loaded} of=${status}>${(now) => {
      const rings = now.rings.filter((r) => r.move), leaving = now.nodes.filter((n) => n.leaving), repairs = now.nodes.filter((n) => n.repair)
      return html`
        ${rings.length + leaving.length + repairs.length === 0 && html`<section class="card"><${None} title="No moves or repairs">No slots are moving, and no node is missing samples.<//></section>`}
        ${rings.map((r) => html`<${Move} key=${r.name} ring=${r} />`)}
        ${repairs.length > 0 && html`<${Repairs} nodes=${repairs} />`}
        ${leaving.map((n) => html`<${Leaving} key=${n.name} n=${n} />`)}
        ${now.maintenance && html`<${Card} title="Moves are paused"><div class="stack"><p>The cluster is in maintenance: only slots below their write quorum move.</p><${Command} text="muster settings set maintenance=false" /></div><//>`}`
    }}<//>
    <${Earlier} />`
}

const causes = { moving: ['own', 'moves', 'moving'], waiting: ['warn', 'pause', 'waiting'], cancelled: ['', 'close', 'cancelled'] }

/** Returns the replicas moved per minute since this view was opened. */
function useSpeed(moved) {
  const first = useRef({ at: Date.now(), moved })
  if (moved < first.current.moved) first.current = { at: Date.now(), moved }
  const seconds = (Date.now() - first.current.at) / 1000
  return seconds > 5 ? ((moved - first.current.moved) / seconds) * 60 : undefined
}

function Move({ ring }) {
  const m = ring.move, [kind, icon, text] = causes[m.state] || ['', 'info', m.state]
  const speed = useSpeed(m.moved)
  const most = Math.max(1, ...m.gains.map((g) => g.slots))
  return html`
    <${Card} title=${'Ring ' + ring.name} about=${m.cause + (m.by ? ', by ' + m.by : '')} name="move"
      tools=${html`<${Tag} kind=${kind} icon=${icon}>${text}<//>`}>
      <div class="stack">
        <dl class="facts">
          <div><dt>moved</dt><dd class="num">${m.percent}%<small class="soft"> ${exact(m.moved)} of ${exact(m.moved + m.left)} replicas</small></dd></div>
          <div><dt>time left</dt><dd class="num">${m.eta_seconds == null ? 'unknown' : 'about ' + duration(m.eta_seconds)}</dd></div>
          <div><dt>speed</dt><dd class="num">${speed == null ? 'measuring' : count(speed) + ' replicas per minute'}</dd></div>
          ${m.since && html`<div><dt>started</dt><dd class="num">${ago(m.since)}</dd></div>`}
        </dl>
        <${Bar} part=${m.percent / 100} kind="good" />
        ${m.held_up_by?.length > 0 && html`<p><${Icon} name="pause" /> ${m.held_up_by.map((w) => html`<${Advice} text=${w} /> `)}</p>`}
        ${m.gains.length > 0 && html`<h3>Remaining</h3><ul class="ranks">${m.gains.slice(0, 20).map((g) => html`
          <li><div class="of"><span>${g.node}</span><b class="num">${plural(g.slots, 'slot')}<small class="soft"> ${count(g.series)} series</small></b></div><${Bar} part=${g.slots / most} warn=${9} bad=${9} /></li>`)}</ul>`}
        <div class="row"><a class="button small" href=${to('slots', { ring: ring.name })}><${Icon} name="slots" size=${14} />View the slot map</a></div>
        <div class="grid"><${Slower} />
          <div class="stack"><span class="small soft">${m.state === 'cancelled' ? 'resume the move' : 'cancel the move'}</span><${Command} text=${`muster ring rebalance ${shellWord(ring.name)}${m.state === 'cancelled' ? '' : ' --cancel'}`} /></div></div>
      </div>
    <//>`
}

/** Shows the command that halves the current rate limit for moves. */
function Slower() {
  const limit = useLive('/settings?consistency=local', 30000).data?.move_series_per_second
  return limit > 1 && html`
    <div class="stack"><span class="small soft">halve the current limit of ${exact(limit)} new series per second per node</span>
      <${Command} text=${'muster settings set move_series_per_second=' + Math.floor(limit / 2)} /></div>`
}

const shown = 20

/** Lists the nodes that are missing samples, with their repair progress. */
const Repairs = ({ nodes }) => html`
  <${Card} title="Nodes with missing samples" about="They fetch the samples from the other replicas, which serve queries meanwhile." name="repairs">
    <ul class="ranks">${nodes.slice(0, shown).map(({ name, repair: r }) => html`
      <li key=${name}><div class="of"><span>${name}${r.backfill && html`<small class="soft"> copying</small>`}</span><b class="num">${r.minutes > 0 && duration(r.minutes * 60)}<small class="soft"> ${progressOf(r)}</small></b></div>
        <${Bar} part=${r.percent / 100} kind="good" />
        ${r.held_up_by && html`<p><${Icon} name="pause" /> ${r.held_up_by}</p>`}</li>`)}</ul>
    ${nodes.length > shown && html`<p class="small soft">and ${exact(nodes.length - shown)} more: <code>muster cluster status</code> lists them all</p>`}
  <//>`

function progressOf(r) {
  if (r.state === 'away') return 'starts when the node returns'
  if (r.state === 'pending') return r.held_up_by ? 'waiting' : 'starting soon'
  return r.percent + (r.backfill ? '% done' : '% compared') + (r.eta_seconds == null ? '' : `, about ${duration(r.eta_seconds)} left`)
}

const Leaving = ({ n }) => html`
  <${Card} title=${n.name + (n.state === 'removing' ? ' is being removed' : ' is drained')}><div class="stack"><p>${n.leaving}</p>
    <${Command} text=${n.state === 'removing' ? `muster cluster remove ${shellWord(n.name)} --cancel` : 'muster cluster undrain ' + shellWord(n.name)} /></div><//>`

/** Lists the last week's joins, removals and moves, which explain the current slot placement. */
function Earlier() {
  const events = useLive('/cluster/events?consistency=local&since=7d', 30000)
  const about = /join|remov|slot|move|rebalanc|drain/i
  return html`<${Loaded} of=${events}>${(e) => {
    const found = e.events.filter((v) => about.test(v.action + ' ' + v.detail)).slice(-12).reverse()
    return found.length > 0 && html`
      <${Card} title="Recent history"><ul class="latest">${found.map((v) => html`
        <li key=${v.revision}><span>${v.action} <b>${v.object}</b> ${v.detail}</span><span class="small soft">${v.actor}, ${ago(v.time)}</span></li>`)}</ul><//>`
  }}<//>`
}
