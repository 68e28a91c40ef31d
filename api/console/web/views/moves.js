// What the cluster changes by itself right now: why, how far it is, and how long it takes.

import { html, useRef } from '../lib/ui.js'
import { useLive, useStatus } from '../live.js'
import { ago, count, duration, exact, plural, shellWord } from '../format.js'
import { Advice, Bar, Card, Command, Head, Icon, Loaded, None, Tag } from '../parts.js'
import { to } from '../route.js'

export function Moves() {
  const status = useStatus()
  return html`
    <${Head} title="Moves and repairs" about="Slots move after a node joins or leaves, and when a ring is rebalanced. A node that was away fetches what it missed, and a backfill restores the copies of a removed node or a lost disk. Writes and queries go on." />
    <${Loaded} of=${status}>${(now) => {
      const rings = now.rings.filter((r) => r.move), leaving = now.nodes.filter((n) => n.leaving), repairs = now.nodes.filter((n) => n.repair)
      return html`
        ${rings.length + leaving.length + repairs.length === 0 && html`<section class="card"><${None} title="Nothing moves">Every slot is where its nodes, weights and zones want it, and no node lacks samples.<//></section>`}
        ${rings.map((r) => html`<${Move} key=${r.name} ring=${r} />`)}
        ${repairs.length > 0 && html`<${Repairs} nodes=${repairs} />`}
        ${leaving.map((n) => html`<${Leaving} key=${n.name} n=${n} />`)}
        ${now.maintenance && html`<${Card} title="Moves are paused"><div class="stack"><p>The cluster is in maintenance: only slots below their write quorum move.</p><${Command} text="muster settings set maintenance=false" /></div><//>`}`
    }}<//>
    <${Earlier} />`
}

const causes = { moving: ['own', 'moves', 'moving'], waiting: ['warn', 'pause', 'waiting'], cancelled: ['', 'close', 'cancelled'] }

/** The copies a minute that have moved since this view was opened. */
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
          <div><dt>moved</dt><dd class="num">${m.percent}%<small class="soft"> ${exact(m.moved)} of ${exact(m.moved + m.left)} copies</small></dd></div>
          <div><dt>time left</dt><dd class="num">${m.eta_seconds == null ? 'unknown' : 'about ' + duration(m.eta_seconds)}</dd></div>
          <div><dt>speed</dt><dd class="num">${speed == null ? 'measuring' : count(speed) + ' copies a minute'}</dd></div>
          ${m.since && html`<div><dt>began</dt><dd class="num">${ago(m.since)}</dd></div>`}
        </dl>
        <${Bar} part=${m.percent / 100} kind="good" />
        ${m.held_up_by?.length > 0 && html`<p><${Icon} name="pause" /> ${m.held_up_by.map((w) => html`<${Advice} text=${w} /> `)}</p>`}
        ${m.gains.length > 0 && html`<h3>Still to come</h3><ul class="ranks">${m.gains.slice(0, 20).map((g) => html`
          <li><div class="of"><span>${g.node}</span><b class="num">${plural(g.slots, 'slot')}<small class="soft"> ${count(g.series)} series</small></b></div><${Bar} part=${g.slots / most} warn=${9} bad=${9} /></li>`)}</ul>`}
        <div class="row"><a class="button small" href=${to('slots', { ring: ring.name })}><${Icon} name="slots" size=${14} />Watch the slots</a></div>
        <div class="grid"><${Slower} />
          <div class="stack"><span class="small soft">${m.state === 'cancelled' ? 'go on with it' : 'end it where it is'}</span><${Command} text=${`muster ring rebalance ${shellWord(ring.name)}${m.state === 'cancelled' ? '' : ' --cancel'}`} /></div></div>
      </div>
    <//>`
}

/** The command that halves the speed which the settings allow now. */
function Slower() {
  const limit = useLive('/settings?consistency=local', 30000).data?.move_series_per_second
  return limit > 1 && html`
    <div class="stack"><span class="small soft">slower: half of the ${exact(limit)} series a second that a node may get now</span>
      <${Command} text=${'muster settings set move_series_per_second=' + Math.floor(limit / 2)} /></div>`
}

const shown = 20

/** The nodes that lack samples, and how far each is with fetching them. */
const Repairs = ({ nodes }) => html`
  <${Card} title="Samples that nodes lack" about="They fetch them from the other replicas, which answer queries meanwhile." name="repairs">
    <ul class="ranks">${nodes.slice(0, shown).map(({ name, repair: r }) => html`
      <li key=${name}><div class="of"><span>${name}${r.backfill && html`<small class="soft"> backfill</small>`}</span><b class="num">${r.minutes > 0 && duration(r.minutes * 60)}<small class="soft"> ${progressOf(r)}</small></b></div>
        <${Bar} part=${r.percent / 100} kind="good" />
        ${r.held_up_by && html`<p><${Icon} name="pause" /> ${r.held_up_by}</p>`}</li>`)}</ul>
    ${nodes.length > shown && html`<p class="small soft">and ${exact(nodes.length - shown)} more: <code>muster cluster status</code> lists all</p>`}
  <//>`

function progressOf(r) {
  if (r.state === 'away') return 'when it is back'
  if (r.state === 'pending') return r.held_up_by ? 'waits' : 'soon'
  return r.percent + (r.backfill ? '% done' : '% compared') + (r.eta_seconds == null ? '' : `, about ${duration(r.eta_seconds)} left`)
}

const Leaving = ({ n }) => html`
  <${Card} title=${n.name + (n.state === 'removing' ? ' is being removed' : ' is drained')}><div class="stack"><p>${n.leaving}</p>
    <${Command} text=${n.state === 'removing' ? `muster cluster remove ${shellWord(n.name)} --cancel` : 'muster cluster undrain ' + shellWord(n.name)} /></div><//>`

/** Joins, removals and moves of the last week, which explain where slots are. */
function Earlier() {
  const events = useLive('/cluster/events?consistency=local&since=7d', 30000)
  const about = /join|remov|slot|move|rebalanc|drain/i
  return html`<${Loaded} of=${events}>${(e) => {
    const found = e.events.filter((v) => about.test(v.action + ' ' + v.detail)).slice(-12).reverse()
    return found.length > 0 && html`
      <${Card} title="Earlier"><ul class="latest">${found.map((v) => html`
        <li key=${v.revision}><span>${v.action} <b>${v.object}</b> ${v.detail}</span><span class="small soft">${v.actor}, ${ago(v.time)}</span></li>`)}</ul><//>`
  }}<//>`
}
