// Slots view: a live map of the replicas of every slot.

import { html, useEffect, useMemo, useRef, useState } from '../lib/ui.js'
import { useLive, useStatus } from '../live.js'
import { exact, percent, plural } from '../format.js'
import { Card, Head, Loaded, Notice, Switch, Tag } from '../parts.js'
import { colour, useTheme, useWidth } from '../graph.js'
import { setQuery, to } from '../route.js'
import { isSilent } from './nodestate.js'

/** Node colours. None is close to amber or red, which indicate problems. */
const colours = ['--n1', '--n2', '--n3', '--n4', '--n5', '--n6', '--n7', '--n8']

export function Slots({ route }) {
  const status = useStatus()
  return html`<${Loaded} of=${status}>${(now) => html`<${Ring} now=${now} name=${route.query.ring || now.rings[0]?.name} node=${route.query.node} />`}<//>`
}

function Ring({ now, name, node }) {
  const ring = now.rings.find((r) => r.name === name)
  // Poll rarely unless slots are moving, because the response has an entry for every slot.
  const slots = useLive(name && `/rings/${encodeURIComponent(name)}/slots?consistency=local`, ring?.moving ? 2000 : 15000)
  return html`
    <${Head} title="Slots" about="Each square is a slot: a subset of the series. Its stripes are the nodes that hold its replicas.">
      ${now.rings.length > 1 && (now.rings.length < 5
        ? html`<${Switch} label="ring" value=${name} options=${now.rings.map((r) => [r.name, r.name])} onChange=${(ring) => setQuery({ ring, node: '' })} />`
        : html`<select aria-label="ring" value=${name} onChange=${(e) => setQuery({ ring: e.target.value, node: '' })}>${now.rings.map((r) => html`<option>${r.name}</option>`)}</select>`)}<//>
    <${Loaded} of=${slots}>${(answer) => (ring ? html`<${Content} key=${name} now=${now} ring=${ring} slots=${answer.slots} node=${node} />` : html`<${Notice} kind="warn">This ring was deleted.<//>`)}<//>`
}

/** Classifies a slot by comparing its live replicas with its quorum and the replication factor. */
function judge(slot, factor, silent) {
  const live = slot.replicas.filter((n) => !silent.has(n)).length
  if (live < slot.quorum) return 'stopped'
  if (slot.replicas.length < factor) return 'short'
  return live < slot.replicas.length ? 'degraded' : 'fine'
}

const states = {
  stopped: ['bad', 'cannot accept writes', 'fewer live replicas than the write quorum'],
  short: ['warn', 'with too few replicas', 'the missing replicas have not been placed yet'],
  degraded: ['warn', 'with a replica on a silent node', 'writes and queries continue'],
}

function Content({ now, ring, slots, node }) {
  const [at, setAt] = useState()
  const nodes = useMemo(() => [...new Set(slots.flatMap((s) => s.replicas))].sort((a, b) => a.localeCompare(b, 'en', { numeric: true })), [slots])
  const silent = new Set(now.nodes.filter(isSilent).map((n) => n.name))
  const judged = useMemo(() => slots.map((s) => judge(s, ring.replication_factor, silent)), [slots, [...silent].join()])
  const held = useMemo(() => {
    const counts = {}
    for (const s of slots) for (const n of s.replicas) counts[n] = (counts[n] || 0) + 1
    return counts
  }, [slots])
  const few = nodes.length <= colours.length
  const problems = Object.keys(states).map((key) => [key, judged.filter((j) => j === key).length]).filter(([, n]) => n)
  const most = Math.max(...Object.values(held))
  return html`
    ${problems.map(([key, n]) => html`<${Notice} kind=${states[key][0]}><b>${plural(n, 'slot')} ${states[key][1]}</b>: ${states[key][2]}.<//>`)}
    ${ring.moving > 0 && html`<${Notice}><b>Slots are moving</b>${ring.move && ': ' + ring.move.cause}. <a class="link" href=${to('moves')}>View progress</a><//>`}
    <div class="slotview">
      <${Card} title=${plural(slots.length, 'slot')} about=${`${plural(ring.replication_factor, 'replica')} each`}
        tools=${html`<span class="small soft num" aria-live="polite">${at == null ? (problems.length ? '' : 'all complete') : `slot ${at}: ${slots[at]?.replicas.join(', ')}`}</span>`}>
        <${SlotMap} slots=${slots} judged=${judged} nodes=${nodes} factor=${ring.replication_factor} silent=${silent} few=${few} chosen=${node} onPoint=${setAt} />
        <div class="legend">
          ${few ? html`<span><i style=${{ background: 'color-mix(in srgb, var(--bad) 22%, transparent)' }} />replica on a silent node</span>` : html`<span><i style=${{ background: 'var(--c2)' }} />complete</span>`}
          <span><i style=${{ background: 'var(--warn-fill)' }} />replica missing</span><span><i style=${{ background: 'var(--bad)' }} />cannot accept writes</span><span><i class="ringed" />just moved</span></div>
      <//>
      <${Card} title="Replicas by node" tools=${node && html`<button class="button small" onClick=${() => setQuery({ node: '' })}>show all</button>`}>
        <ul class="ranks long">${nodes.map((n, i) => html`
          <li><button class="holder" aria-pressed=${n === node} onClick=${() => setQuery({ node: n === node ? '' : n })} data-test=${'holder-' + n}>
            <span class="row tight">${few && html`<i style=${{ background: `var(${colours[i]})` }} />`}${n}${silent.has(n) && html`<${Tag} kind="bad" icon="bad">silent<//>`}</span>
            <b class="num">${exact(held[n])}<small class="soft"> ${percent(held[n] / slots.length)}</small></b></button>
            <div class="bar" aria-hidden="true"><i style=${{ width: (100 * held[n]) / most + '%', background: few ? `var(${colours[i]})` : undefined }} /></div></li>`)}</ul>
      <//>
    </div>`
}

/** Draws the slot map on a canvas, because 16,384 DOM elements would be too slow. */
function SlotMap({ slots, judged, nodes, factor, silent, few, chosen, onPoint }) {
  const [ref, width] = useWidth(), canvas = useRef(), theme = useTheme()
  const seen = useRef(new Map()), [flashes, setFlashes] = useState({ until: 0 })
  const columns = Math.max(16, Math.min(slots.length, 2 ** Math.round(Math.log2(Math.sqrt(slots.length * Math.max(1, width / 640))))))
  const cell = width / columns, lines = Math.ceil(slots.length / columns)
  const high = Math.min(cell, 26)

  useEffect(() => { // record the slots whose replicas changed, to highlight them briefly
    const now = Date.now(), first = seen.current.size === 0
    for (const s of slots) {
      const text = s.replicas.join(), old = seen.current.get(s.slot)
      if (old?.text !== text) seen.current.set(s.slot, { text, at: first ? 0 : now })
    }
    if (first) return
    setFlashes({ until: now + 2500 })
    const timer = setTimeout(() => setFlashes({ until: 0 }), 2600)
    return () => clearTimeout(timer)
  }, [slots])

  useEffect(() => {
    if (!width) return
    const scale = devicePixelRatio || 1, c = canvas.current.getContext('2d')
    canvas.current.width = width * scale
    canvas.current.height = lines * high * scale
    c.scale(scale, scale)
    const gap = cell > 9 ? 1.5 : cell > 4 ? 1 : 0.4
    const of = new Map(nodes.map((n, i) => [n, colour(colours[i % colours.length])]))
    const shades = { fine: colour('--c2'), degraded: colour('--warn-fill'), short: colour('--warn-fill'), stopped: colour('--bad') }
    const dim = colour('--sunk'), gone = colour('--bad', 0.22), edge = colour('--text')
    slots.forEach((s, i) => {
      const x = (i % columns) * cell, y = Math.floor(i / columns) * high, w = cell - gap, h = high - gap
      const state = judged[i], copies = Math.max(factor, s.replicas.length)
      if (few && state !== 'stopped') {
        for (let k = 0; k < copies; k++) {
          const n = s.replicas[k]
          c.fillStyle = !n ? shades.short : chosen && n !== chosen ? dim : silent.has(n) ? gone : of.get(n)
          c.fillRect(x + (k * w) / copies, y, w / copies + 0.2, h)
        }
      } else {
        c.fillStyle = chosen && !s.replicas.includes(chosen) ? dim : shades[state]
        c.fillRect(x, y, w, h)
      }
      if (Date.now() < flashes.until && Date.now() - seen.current.get(s.slot)?.at < 2600) {
        c.strokeStyle = edge
        c.lineWidth = 1.5
        c.strokeRect(x + 0.75, y + 0.75, w - 1.5, h - 1.5)
      }
    })
  }, [slots, judged, width, chosen, theme, flashes])

  const point = (e) => {
    const box = canvas.current.getBoundingClientRect()
    const at = Math.floor((e.clientY - box.top) / high) * columns + Math.floor((e.clientX - box.left) / cell)
    onPoint(at >= 0 && at < slots.length ? at : undefined)
  }
  const step = (e) => {
    const by = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[e.key]
    if (!by) return
    e.preventDefault()
    onPoint((at = 0) => Math.max(0, Math.min(slots.length - 1, at + by)))
  }
  const summary = `${slots.length} slots on ${nodes.length} nodes, ${judged.filter((j) => j === 'fine').length} complete`
  return html`<div ref=${ref} class="slotmap"><canvas ref=${canvas} role="img" aria-label=${summary} style=${{ width: width + 'px', height: lines * high + 'px' }}
    tabindex="0" onKeyDown=${step} onMouseMove=${point} onMouseLeave=${() => onPoint(undefined)} data-test="slotmap" /></div>`
}
