// Time series graphs, drawn by uPlot in the page's colours.

import uPlot from './lib/uplot.js'
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from './lib/ui.js'
import { axisOf } from './axis.js'
import { count, dateOf, isUTC, timeOfDay, zoneName } from './format.js'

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

/**
 * A graph with axes. Each line has a name and values. `write` formats a value, and `from` and `to`
 * bound the time axis, in seconds. A line's optional `texts` replace its values in the tooltip. The
 * y axis includes zero unless `fit` is set.
 */
export function Graph({ times, lines, write = count, fit, height = 210, label, from, to, onSelect }) {
  const [ref, width] = useWidth(), theme = useTheme(), [tip, setTip] = useState()
  const { labels, positions } = useMemo(() => {
    const { labels, position } = axisOf(lines.flatMap((line) => line.values).concat(fit ? [] : [0]))
    return { labels, positions: lines.map((line) => line.values.map(position)) }
  }, [lines, fit])
  const select = useRef()
  select.current = onSelect // the plot outlives a render
  const axisWidth = Math.max(54, ...labels.map((text) => 16 + 8 * text.length))
  const axis = { stroke: colour('--faint'), grid: { stroke: colour('--line'), width: 1 }, ticks: { show: false }, font: '12px Inter, system-ui, sans-serif' }
  const options = width > 0 && {
    width, height, legend: { show: false }, padding: [8, 16, 0, 0],
    tzDate: (t) => (isUTC() ? uPlot.tzDate(new Date(t * 1000), 'Etc/UTC') : new Date(t * 1000)),
    cursor: { drag: { x: Boolean(onSelect), y: false, setScale: false }, points: { size: 7 } },
    axes: [{ ...axis, size: 26, space: 70, values: (_, all, __, space, step) => all.map((t) => axisTime(t, step)) }, { ...axis, size: axisWidth, space: 1, splits: () => [...labels.keys()], values: () => labels }],
    scales: { x: { time: true, range: (_, low, high) => [from ?? low, to ?? high] }, y: { range: () => [0, labels.length - 1] } },
    series: [{}, ...lines.map((line, i) => ({
      label: line.name, stroke: colour(line.of || colours[i % colours.length]), width: 1.7, points: { size: 4, show: true, filter: lonely },
      fill: lines.length === 1 && labels[0] === '0' ? colour(line.of || colours[0], 0.1) : undefined,
    }))],
    hooks: {
      setCursor: [(u) => setTip(u.cursor.idx == null || u.cursor.left < 0 ? undefined : { at: u.cursor.idx, left: u.cursor.left + axisWidth })],
      setSelect: [(u) => u.select.width > 4 && select.current?.(u.posToVal(u.select.left, 'x'), u.posToVal(u.select.left + u.select.width, 'x'))],
    },
  }
  const data = [times, ...positions]
  const at = usePlot(options, data, [width, height, theme, from, to, labels.join(), lines.map((l) => l.name + l.of).join('\n')])
  return html`
    <figure class="graph" ref=${ref} style=${{ height: height + 'px' }} role="img" aria-label=${label || lines.map((l) => l.name + ': ' + write(l.values.findLast((v) => v != null))).join(', ')}>
      <div ref=${at} />
      ${tip && html`<${Tip} ...${tip} times=${times} lines=${lines} write=${write} width=${width} />`}
    </figure>`
}

/** Returns the indexes of isolated points, which need a dot because no line segment shows them. */
function lonely(plot, line) {
  const values = plot.data[line]
  return values.flatMap((v, i) => (v != null && values[i - 1] == null && values[i + 1] == null ? [i] : []))
}

function Tip({ at, left, times, lines, write, width }) {
  const known = lines.map((line, i) => ({ ...line, value: line.values[at], of: line.of || colours[i % colours.length] })).filter((l) => l.value != null)
  const most = known.sort((a, b) => Number.isNaN(a.value) - Number.isNaN(b.value) || b.value - a.value).slice(0, 10)
  const place = left > width / 2 ? { right: width - left + 12 + 'px' } : { left: left + 12 + 'px' }
  return html`
    <div class="tip" style=${{ top: '6px', ...place }}>
      <div class="soft">${dateOf(times[at] * 1000)}, ${timeOfDay(times[at] * 1000)} ${zoneName(times[at] * 1000)}</div>
      ${most.map((l) => html`<div><i style=${{ background: `var(${l.of})` }} />${l.name}<b>${l.texts?.[at] ?? write(l.value)}</b></div>`)}
      ${known.length > most.length && html`<div class="soft">and ${known.length - most.length} more with lower values</div>`}
    </div>`
}

function axisTime(t, step) {
  const time = timeOfDay(t * 1000)
  return step >= 86400 || time === '00:00:00' ? dateOf(t * 1000) : time.slice(0, step < 60 ? 8 : 5)
}
