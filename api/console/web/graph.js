// Time series graphs, drawn by uPlot in the page's colours.

import uPlot from './lib/uplot.js'
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from './lib/ui.js'
import { axisOf } from './axis.js'
import { count, dateOf, isUTC, timeOfDay, zoneName } from './format.js'
import { Selection } from './selection.js'
import { areaPath, closest, linePath, shapeAt, stack } from './shapes.js'

export const colours = ['--c1', '--c2', '--c3', '--c4', '--c5', '--c6', '--c7', '--c8']

const probe = document.createElement('i')
probe.hidden = true

/** Resolves a CSS colour variable in the current theme, because a canvas cannot use variables. */
export function colour(name, alpha = 1) {
  if (!probe.isConnected) document.body.append(probe)
  probe.style.color = alpha === 1 ? `var(${name})` : `color-mix(in srgb, var(${name}) ${alpha * 100}%, transparent)`
  return getComputedStyle(probe).color
}

/** Re-renders the component when the theme changes, and returns a counter of the changes. */
export function useTheme() {
  const [theme, update] = useState(0)
  useEffect(() => {
    const changed = () => update((n) => n + 1)
    const dark = matchMedia('(prefers-color-scheme: dark)')
    dark.addEventListener('change', changed)
    addEventListener('muster-theme', changed)
    return () => { dark.removeEventListener('change', changed); removeEventListener('muster-theme', changed) }
  }, [])
  return theme
}

/** Tracks the width of an element. */
export function useWidth() {
  const ref = useRef(), [width, update] = useState(0)
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => update(Math.floor(entry.contentRect.width)))
    observer.observe(ref.current)
    return () => observer.disconnect()
  }, [])
  return [ref, width]
}

function usePlot(options, data, keys) {
  const at = useRef(), plot = useRef()
  useLayoutEffect(() => {
    if (!options) return
    plot.current = new uPlot(options, data, at.current)
    return () => plot.current.destroy()
  }, keys)
  useLayoutEffect(() => { plot.current?.setData(data) }, data)
  return at
}

/** Downsamples to at most `most` points by averaging adjacent values. */
export function averaged(times, values, most) {
  const size = Math.ceil(values.length / most)
  if (size === 1) return { times, values }
  const groups = Array.from({ length: Math.ceil(values.length / size) }, (_, i) => values.slice(i * size, (i + 1) * size).filter((v) => v != null))
  return {
    times: groups.map((_, i) => times[i * size]),
    values: groups.map((g) => (g.length ? g.reduce((a, b) => a + b, 0) / g.length : null)),
  }
}

/** A sparkline without axes. `of` is the CSS variable of its colour. */
export function Spark({ times, values, of = '--c1', height = 38 }) {
  const [ref, width] = useWidth(), theme = useTheme()
  const options = width > 0 && {
    width, height, legend: { show: false }, cursor: { show: false }, padding: [4, 0, 0, 0],
    axes: [{ show: false }, { show: false }],
    scales: { x: { time: false }, y: { range: (_, low, high) => [0, Math.max(high, 1e-9) * 1.05] } },
    series: [{}, { stroke: colour(of), width: 1.5, fill: colour(of, 0.13), points: { show: false }, spanGaps: false }],
  }
  const at = usePlot(options, [times, values], [width, height, of, theme])
  return html`<div class="spark" ref=${ref} style=${{ height: height + 'px' }} aria-hidden="true"><div ref=${at} /></div>`
}

const colourOf = (line, i) => line.of || colours[i % colours.length]

/** The space around a graph's plot area, in pixels. The y axis determines the space on the left. */
const margin = { top: 8, right: 16, bottom: 26 }

/**
 * Returns the labels of the y axis, each line's `positions` on that axis, and the plot area as `box`.
 * `xs` and `shapes` are in pixels from the corner of the plot area.
 */
function layOut({ times, lines, fit, stacked, width, height, from = times[0], to = times.at(-1) }) {
  const values = stacked ? stack(lines) : lines.map((line) => ({ tops: line.values }))
  const { labels, position } = axisOf(values.flatMap((v) => v.tops).concat(fit && !stacked ? [] : [0]))
  const left = Math.max(54, ...labels.map((text) => 16 + 8 * text.length))
  const box = { left, top: margin.top, width: width - left - margin.right, height: height - margin.top - margin.bottom }
  const pixel = (v) => (Number.isFinite(v) ? box.height * (1 - position(v) / (labels.length - 1)) : null)
  return {
    labels, box,
    positions: values.map((v) => v.tops.map(position)),
    xs: times.map((t) => (box.width * (t - from)) / (to - from) || 0),
    shapes: values.map((v) => ({ tops: v.tops.map(pixel), bases: v.bases?.map(pixel) })),
  }
}

/**
 * A graph with axes. Each line has a name and values. `write` formats a value, and `from` and `to`
 * bound the time axis, in seconds. A line's optional `texts` replace its values in the tooltip. The
 * y axis includes zero unless `fit` is set and the lines are not `stacked`.
 */
export function Graph({ times, lines, write = count, fit, stacked, height = 210, label, from, to, onSelect }) {
  const [ref, width] = useWidth(), theme = useTheme()
  const layout = useMemo(() => layOut({ times, lines, fit, stacked, width, height, from, to }), [times, lines, fit, stacked, width, height, from, to])
  const { labels, positions, box } = layout
  const latest = useRef()
  latest.current = { layout, lines } // the plot outlives a render
  const axis = { stroke: colour('--faint'), grid: { stroke: colour('--line'), width: 1 }, ticks: { show: false }, font: '12px Inter, system-ui, sans-serif' }
  const options = width > 0 && {
    width, height, legend: { show: false }, padding: [margin.top, margin.right, 0, 0],
    tzDate: (t) => (isUTC() ? uPlot.tzDate(new Date(t * 1000), 'Etc/UTC') : new Date(t * 1000)),
    cursor: { drag: { x: false, y: false, setScale: false }, points: { show: false } },
    axes: [{ ...axis, size: margin.bottom, space: 70, values: (_, all, __, space, step) => all.map((t) => axisTime(t, step)) }, { ...axis, size: box.left, space: 1, splits: () => [...labels.keys()], values: () => labels }],
    scales: { x: { time: true, range: (_, low, high) => [from ?? low, to ?? high] }, y: { range: () => [0, labels.length - 1] } },
    series: [{}, ...lines.map((line, i) => ({
      label: line.name, stroke: colour(colourOf(line, i)), width: stacked ? 1 : 1.7, points: { size: 4, show: true, filter: lonely },
      fill: !stacked && lines.length === 1 && labels[0] === '0' ? colour(colourOf(line, i), 0.1) : undefined,
    }))],
    hooks: {
      drawAxes: stacked ? [(u) => fillAreas(u, latest.current)] : [],
    },
  }
  const at = usePlot(options, [times, ...positions], [width, height, theme, from, to, stacked, labels.join(), lines.map((l) => l.name + l.of).join('\n')])
  return html`
    <figure class=${onSelect ? 'graph zoomable' : 'graph'} ref=${ref} style=${{ height: height + 'px' }} role="img" aria-label=${label || lines.map((l) => l.name + ': ' + write(l.values.findLast((v) => v != null))).join(', ')}>
      <div ref=${at} />
      <${Pointer} figure=${ref} layout=${layout} times=${times} lines=${lines} write=${write} />
      ${onSelect && html`<${Selection} figure=${ref} box=${box} onSelect=${(...parts) => onSelect(...parts.map((part) => from + part * (to - from)))} />`}
    </figure>`
}

/** Fills the areas of stacked lines. uPlot's bands cannot skip a line's gaps or change their sign. */
function fillAreas({ ctx, bbox }, { layout: { shapes, xs, box }, lines }) {
  ctx.save()
  ctx.translate(bbox.left, bbox.top)
  ctx.scale(bbox.width / box.width, bbox.height / box.height)
  shapes.forEach((shape, i) => {
    ctx.fillStyle = colour(colourOf(lines[i], i), 0.35)
    if (shape.bases) ctx.fill(new Path2D(areaPath(shape, xs)))
  })
  ctx.restore()
}

/** Returns the indexes of isolated points, which need a dot because no line segment shows them. */
function lonely(plot, line) {
  const values = plot.data[line]
  return values.flatMap((v, i) => (v != null && values[i - 1] == null && values[i + 1] == null ? [i] : []))
}

/** Tracks the pointer's position in pixels from the corner of an element, while it is over the element. */
function usePointer(ref) {
  const [pointer, update] = useState()
  useEffect(() => {
    const element = ref.current, listening = new AbortController()
    const moved = (e) => {
      const { left, top } = element.getBoundingClientRect()
      update({ x: e.clientX - left, y: e.clientY - top })
    }
    element.addEventListener('mousemove', moved, { signal: listening.signal })
    element.addEventListener('click', moved, { signal: listening.signal }) // a tap has no movement, and a finger's drag has no click
    element.addEventListener('mouseleave', () => update(undefined), { signal: listening.signal })
    return () => listening.abort()
  }, [])
  return pointer
}

/** Highlights the line under the pointer, and shows the tooltip. Moving the pointer does not redraw the plot. */
function Pointer({ figure, layout: { box, xs, shapes }, times, lines, write }) {
  const position = usePointer(figure)
  if (!position || times.length === 0) return null
  const pointer = { x: position.x - box.left, y: position.y - box.top }
  if (pointer.x < 0 || pointer.x > box.width) return null
  const hit = shapeAt(shapes, xs, pointer), column = closest(xs, pointer.x)
  const value = lines[hit?.line]?.values[column]
  const at = !hit || (value != null && !Number.isFinite(value)) ? column : hit.at // only the tooltip can show a NaN
  const rows = lines.map((line, i) => ({ name: line.name, of: colourOf(line, i), value: line.values[at], text: line.texts?.[at], y: shapes[i].tops[at], pointed: i === hit?.line }))
  const shape = shapes[hit?.line], row = rows[hit?.line]
  return html`
    ${hit && html`
      <svg class="highlight" data-test="highlight" width=${box.width} height=${box.height} style=${{ left: box.left + 'px', top: box.top + 'px', color: `var(${row.of})` }}>
        ${lines.length > 1 && html`<rect x="-3" y="-3" width=${box.width + 6} height=${box.height + 6} />`}
        ${shape.bases && html`<path class="area" d=${areaPath(shape, xs)} />`}
        <path class="line" d=${linePath(shape, xs)} />
        ${row.y != null && html`<circle cx=${xs[at]} cy=${row.y} r="4.5" />`}
      </svg>`}
    <${Tip} ms=${times[at] * 1000} rows=${rows.filter((r) => r.value != null)} write=${write} position=${position} box=${box} />`
}

/** A plot area below this width in pixels has no room for a tooltip beside the pointer. */
const narrowWidth = 480

/** Lists the values at one time, the line under the pointer first. If the list is too long, it has only the lines at that point. */
function Tip({ ms, rows, write, position: { x, y }, box }) {
  const width = box.left + box.width + margin.right, height = box.top + box.height + margin.bottom
  const narrow = box.width < narrowWidth, limit = narrow ? 3 : 10
  const pointed = rows.find((r) => r.pointed)
  const onlyPoint = pointed && rows.length > limit
  const listed = rows.filter((r) => !onlyPoint || r.y === pointed.y)
  const shown = listed.sort((a, b) => b.pointed - a.pointed || Number.isNaN(a.value) - Number.isNaN(b.value) || b.value - a.value).slice(0, limit)
  const beside = { top: '6px', ...(x > width / 2 ? { right: width - x + 12 + 'px' } : { left: x + 12 + 'px' }) }
  const across = { left: 0, right: 0, ...(y > height / 2 ? { bottom: height - y + 20 + 'px' } : { top: y + 20 + 'px' }) }
  return html`
    <div class="tip" style=${narrow ? across : beside} data-test="tip">
      <div class="soft">${dateOf(ms)}, ${timeOfDay(ms)} ${zoneName(ms)}</div>
      ${shown.map((r) => html`
        <div class=${r.pointed ? 'pointed' : pointed && 'soft'} data-test=${r.pointed ? 'pointed' : 'other'}><i style=${{ background: `var(${r.of})` }} />${r.name}<b>${r.text ?? write(r.value)}</b></div>`)}
      ${listed.length > shown.length && html`<div class="soft">and ${listed.length - shown.length} more ${onlyPoint ? 'at this point' : 'with lower values'}</div>`}
    </div>`
}

function axisTime(t, step) {
  const time = timeOfDay(t * 1000)
  return step >= 86400 || time === '00:00:00' ? dateOf(t * 1000) : time.slice(0, step < 60 ? 8 : 5)
}
