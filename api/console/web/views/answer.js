// The result of one query, as a graph or a table, and whether it is complete.

import { html, useMemo, useState } from '../lib/ui.js'
import { duration, exact, parseSample, plural, rounded, timeOfDay } from '../format.js'
import { Card, None, Notice, Tag } from '../parts.js'
import { colours, Graph } from '../graph.js'
import { downloadCSV, toCSV } from '../csv.js'
import { ResultTable } from './resulttable.js'

const mostLines = 100

/** PromQL's default lookback. A longer step skips samples. */
const lookbackSeconds = 300

/** The API's warning for a result that exceeds the limit. */
const truncated = 'results truncated due to limit'

export function Answer({ answer, show, stacked, from, lastStep, to, step, complete, seconds, received, outdated, suggestion, onSelect }) {
  const { resultType, result } = answer.data, warnings = (answer.warnings || []).filter((w) => w !== truncated)
  const cut = answer.warnings?.includes(truncated)
  const series = Array.isArray(result) && resultType !== 'scalar' && resultType !== 'string' ? result : [{ metric: {}, value: result }]
  const download = () => downloadCSV(complete && !cut ? 'query.csv' : 'query-incomplete.csv', toCSV(series, resultType === 'string'))
  const state = outdated ? html`<${Tag} kind="warn" icon="warn">out of date: ${!complete && 'partial '}result from ${timeOfDay(received)}<//>`
    : !complete ? html`<${Tag} kind="warn" icon="warn">incomplete<//>` : cut ? html`<${Tag} kind="warn" icon="warn">truncated: narrow it with topk()<//>` : html`<${Tag} kind="good" icon="good">complete<//>`
  return html`
    ${warnings.map((w) => html`<${Notice} kind="warn" data-test="warning">${w}<//>`)}
    <${Card} title=${cut ? `The first ${exact(series.length)} results` : plural(series.length, 'result')} about=${duration(seconds)} name="answer"
      tools=${html`${state}${series.length > 0 && html`<button class="button small" data-test="csv" title="one row for each sample, with times in UTC" onClick=${download}>Download CSV</button>`}`}>
      ${series.length === 0 ? html`<${None} icon="search" title="No series match">${suggestion}Check the tenant, the labels and the time range.
        ${step > lookbackSeconds && html`<p class="small">A short-lived series can lie between two steps of ${duration(step)}. Choose a shorter range or step.</p>`}<//>`
        : show === 'graph' && resultType === 'matrix' ? html`<${Lines} series=${series} stacked=${stacked} from=${from} lastStep=${lastStep} to=${to} step=${step} onSelect=${onSelect} />` : html`<${ResultTable} series=${series} />`}
    <//>
    ${answer.infos?.map((text) => html`<${Notice} data-test="info">${text}<//>`)}`
}

function Lines({ series, stacked, from, lastStep, to, step, onSelect }) {
  const [only, setOnly] = useState() // a series name, so that the selection survives a refresh
  const { times, lines } = useMemo(() => {
    const times = Array.from({ length: Math.round((lastStep - from) / step) + 1 }, (_, i) => from + i * step) // includes steps without data
    if (to > lastStep) times.push(to)
    const index = (t) => (t > lastStep ? times.length - 1 : Math.round((t - from) / step))
    const lines = series.slice(0, mostLines).map((s, i) => {
      const values = Array(times.length).fill(null), texts = []
      for (const [t, v] of s.values || []) values[index(t)] = parseSample(v)
      for (const [t, h] of s.histograms || []) {
        values[index(t)] = parseSample(h.count)
        texts[index(t)] = `count ${rounded(parseSample(h.count))}, sum ${rounded(parseSample(h.sum))}`
      }
      return { name: nameOf(s.metric), of: colours[i % colours.length], values, texts, metric: s.metric }
    })
    return { times, lines }
  }, [series])
  const shown = useMemo(() => (lines.some((l) => l.name === only) ? lines.filter((l) => l.name === only) : lines), [lines, only])
  const spread = useMemo(() => spreadOf(shown), [shown])
  const write = (value) => rounded(value, spread)
  return html`
    <${Graph} times=${times} lines=${shown} write=${write} fit stacked=${stacked} height=${300} from=${from} to=${to} onSelect=${onSelect} />
    ${shown.some((l) => l.values.some((v) => v != null && !Number.isFinite(v))) && html`<p class="small soft">NaN and infinite values are not drawn. Point at a gap to see them.</p>`}
    ${shown.some((l) => l.texts.length > 0) && html`<p class="small soft">Native histograms are drawn as their count. The table shows their buckets.</p>`}
    ${series.length > mostLines && html`<p class="small soft">The first ${mostLines} of ${exact(series.length)} series are shown. Narrow the query with topk().</p>`}
    <div class="legend lines">${lines.map((l) => html`
      <button class="holder" aria-pressed=${only === l.name} onClick=${() => setOnly(only === l.name ? undefined : l.name)}><i style=${{ background: `var(${l.of})` }} /><${Metric} of=${l.metric} />
        <span class="num" title="last value" data-test="last-value">${lastValue(l, write)}</span></button>`)}</div>`
}

/** Returns the difference between the highest and the lowest finite value, or 0. */
function spreadOf(lines) {
  const values = lines.flatMap((line) => line.values.filter(Number.isFinite))
  if (values.length === 0) return 0
  return values.reduce((a, b) => Math.max(a, b)) - values.reduce((a, b) => Math.min(a, b))
}

function lastValue({ values, texts }, write) {
  const last = values.findLastIndex((v) => v != null)
  return texts[last] ?? write(values[last])
}

const quoted = (v) => JSON.stringify(v)
const nameOf = (m) => (m.__name__ || '') + (Object.keys(m).length > (m.__name__ ? 1 : 0) ? '{' + Object.entries(m).filter(([k]) => k !== '__name__').map(([k, v]) => k + '=' + quoted(v)).join(', ') + '}' : '') || 'value'

/** Renders a series name and its labels in different shades. */
function Metric({ of }) {
  const labels = Object.entries(of).filter(([k]) => k !== '__name__')
  return html`<span class="metric">${of.__name__ || (labels.length === 0 && 'value')}${labels.length > 0 && html`<span class="soft">{${labels.map(([k, v], i) => html`${i > 0 && ', '}${k}=<span class="text">${quoted(v)}</span>`)}}</span>`}</span>`
}
