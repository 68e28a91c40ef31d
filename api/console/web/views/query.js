// Query view: runs PromQL for one tenant or all, and shows the result and whether it is complete.

import { html, useEffect, useMemo, useRef, useState } from '../lib/ui.js'
import { request } from '../api.js'
import { duration, exact, fromField, plural, toField, zoneName } from '../format.js'
import { Card, Failure, Head, Icon, None, Notice, Switch, Tag } from '../parts.js'
import { colours, Graph } from '../graph.js'
import { Editor } from './editor.js'
import { ResultTable } from './resulttable.js'
import { TenantChoice } from './tenantchoice.js'
import { setQuery } from '../route.js'

const ranges = [[900, '15 min'], [3600, '1 h'], [21600, '6 h'], [86400, '1 day'], [604800, '7 days']]
const refreshes = [['', 'no refresh'], [5, 'every 5 s'], [10, 'every 10 s'], [30, 'every 30 s'], [60, 'every minute']]
const mostSeries = 2000, mostLines = 100

export function Query({ route }) {
  const { tenant = '', expr = '', show = 'graph', range = 3600, end = '', refresh = '' } = route.query
  const text = useRef(expr), [state, setState] = useState({}), running = useRef()

  const run = async (partial = false) => {
    running.current?.abort()
    if (!text.current.trim()) return setState({})
    const abort = (running.current = new AbortController()), began = performance.now()
    setState((old) => ({ ...old, busy: true, error: undefined }))
    try {
      const form = parameters(partial)
      remember(text.current)
      const [answer, headers] = await request(show === 'graph' ? '/query_range' : '/query', { method: 'POST', signal: abort.signal, timeout: 300000, form })
      setState({ answer, show, from: form.start, to: form.end, step: form.step, complete: headers.get('Muster-Complete') === 'true', seconds: (performance.now() - began) / 1000 })
    } catch (error) {
      if (!abort.signal.aborted) setState({ error })
      else if (running.current === abort) setState({})
    }
  }
  const parameters = (partial) => {
    const to = end ? +end : Date.now() / 1000, step = stepOf(+range)
    const when = show === 'graph' ? { start: Math.floor((to - range) / step) * step, end: Math.floor(to / step) * step, step } : { time: to }
    return { query: text.current, ...when, limit: mostSeries, ...(tenant && { tenant }), ...(partial && { partial_response: true }) }
  }
  useEffect(() => {
    text.current = expr
    run()
  }, [expr, tenant, show, range, end])
  useEffect(() => () => running.current?.abort(), [])
  const idle = useRef()
  idle.current = !state.busy && !state.error
  useEffect(() => {
    if (!refresh || end) return
    const timer = setInterval(() => { if (idle.current && !document.hidden) run() }, refresh * 1000)
    return () => clearInterval(timer)
  }, [expr, tenant, show, range, end, refresh])
  const change = (more) => setQuery({ expr: text.current, ...more })
  const submit = () => (text.current === expr ? run() : change({}))

  return html`
    <${Head} title="Query" about="PromQL over the samples on the nodes."><${TenantChoice} value=${tenant} all onChange=${(t) => change({ tenant: t })} /><//>
    <section class="card"><div class="body stack">
      <${Editor} value=${expr} tenant=${tenant} onInput=${(v) => { text.current = v }} onRun=${submit} />
      <div class="row">
        ${state.busy ? html`<button class="button" onClick=${() => running.current.abort()} data-test="stop"><${Icon} name="close" size=${13} />Stop</button>`
          : html`<button class="button main" onClick=${submit} data-test="run">Run</button>`}
        <${Switch} label="result format" value=${show} options=${[['graph', 'Graph'], ['table', 'Table']]} onChange=${(v) => change({ show: v })} />
        ${show === 'graph' && html`<${Switch} label="period" value=${+range} options=${ranges.some(([r]) => r === +range) ? ranges : [...ranges, [+range, duration(+range)]]} onChange=${(v) => change({ range: v, end: '' })} />`}
        ${end ? html`<button class="button small" onClick=${() => change({ end: '' })}>up to now</button>` : html`
          <select aria-label="refresh" value=${refresh} onChange=${(e) => change({ refresh: e.target.value })} data-test="refresh">${refreshes.map(([v, name]) => html`<option value=${v}>${name}</option>`)}</select>`}
        <${Earlier} onChoose=${(old) => change({ expr: old })} />
        <span class="small soft">Shift+Enter to run</span>
      </div>
      <${Period} show=${show} range=${+range} end=${end} onChange=${change} />
      </div></section>
    ${state.error && (state.error.kind === 'unavailable' ? html`
      <${Notice} kind="warn" data-test="incomplete"><div class="stack"><b>The result would be incomplete</b><span>${state.error.message}</span>
        <div><button class="button small" onClick=${() => run(true)} data-test="partial">Show partial result</button></div></div><//>` : html`<${Failure} of=${state.error} />`)}
    ${state.answer && html`<${Answer} ...${state} onSelect=${(from, to) => change({ range: Math.max(60, Math.round(to - from)), end: Math.round(to) })} />`}
    ${!state.answer && !state.error && !state.busy && html`<section class="card"><${None} icon="query" title="Enter a query">Try <button class="link plain" style=${{ display: 'inline' }} onClick=${() => setQuery({ expr: 'count by (job) (up)' })}><code>count by (job) (up)</code></button><//></section>`}`
}

const historyKey = 'muster-queries'
function remembered() {
  try { return [JSON.parse(localStorage.getItem(historyKey) || '[]')].flat() } catch { return [] }
}

/** Saves a query in this browser's history of the last 50. */
function remember(expr) {
  localStorage.setItem(historyKey, JSON.stringify([expr, ...remembered().filter((e) => e !== expr)].slice(0, 50)))
}

const Earlier = ({ onChoose }) => {
  const all = remembered()
  return all.length > 0 && html`
    <select aria-label="query history" class="earlier" value="" onChange=${(e) => onChoose(e.target.value)} data-test="history">
      <option value="">history</option>${all.map((e) => html`<option value=${e}>${e.length > 100 ? e.slice(0, 100) + '…' : e}</option>`)}</select>`
}

/** Inputs for the query's time range, with a precision of one second. */
function Period({ show, range, end, onChange }) {
  const to = end ? end * 1000 : Date.now()
  const field = (name, ms, choose) => html`
    <label class="row tight small soft">${name}<input type="datetime-local" step="1" style=${{ width: 'auto' }} value=${toField(ms)} data-test=${name}
      onChange=${(e) => { const at = fromField(e.target.value) / 1000; if (at) choose(at) }} /></label>`
  return html`
    <div class="row">
      ${show === 'graph' && field('from', to - range * 1000, (at) => at < to / 1000 && onChange({ range: Math.round(to / 1000 - at), end: Math.round(to / 1000) }))}
      ${field(show === 'graph' ? 'to' : 'at', to, (at) => onChange({ end: at }))}
      <span class="small soft">${zoneName(to)}</span>
    </div>`
}

/** Returns a round step that gives about 300 points. */
function stepOf(range) {
  const steps = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21600, 43200, 86400]
  return steps.find((s) => s >= range / 300) || 86400
}

/** The API's warning for a result that exceeds the limit. */
const truncated = 'results truncated due to limit'

function Answer({ answer, show, from, to, step, complete, seconds, onSelect }) {
  const { resultType, result } = answer.data, warnings = [...(answer.warnings || []), ...(answer.infos || [])].filter((w) => w !== truncated)
  const cut = answer.warnings?.includes(truncated)
  const series = Array.isArray(result) && resultType !== 'scalar' && resultType !== 'string' ? result : [{ metric: {}, value: result }]
  return html`
    ${warnings.map((w) => html`<${Notice} kind="warn" data-test="warning">${w}<//>`)}
    <${Card} title=${cut ? `The first ${exact(series.length)} results` : plural(series.length, 'result')} about=${duration(seconds)} name="answer"
      tools=${!complete ? html`<${Tag} kind="warn" icon="warn">incomplete<//>` : cut ? html`<${Tag} kind="warn" icon="warn">truncated: narrow it with topk()<//>` : html`<${Tag} kind="good" icon="good">complete<//>`}>
      ${series.length === 0 ? html`<${None} icon="search" title="No series match">Samples older than the tenant's local retention are only in the bucket.<//>`
        : show === 'graph' && resultType === 'matrix' ? html`<${Lines} series=${series} from=${from} to=${to} step=${step} onSelect=${onSelect} />` : html`<${ResultTable} series=${series} />`}
    <//>`
}

function Lines({ series, from, to, step, onSelect }) {
  const [only, setOnly] = useState()
  useEffect(() => setOnly(undefined), [series])
  const { times, lines } = useMemo(() => {
    const times = Array.from({ length: Math.round((to - from) / step) + 1 }, (_, i) => from + i * step) // includes steps without data
    const index = (t) => Math.round((t - from) / step)
    const lines = series.slice(0, mostLines).map((s, i) => {
      const values = Array(times.length).fill(null)
      for (const [t, v] of s.values || []) values[index(t)] = Number.isFinite(+v) ? +v : null
      for (const [t, h] of s.histograms || []) values[index(t)] = +h.count
      return { name: nameOf(s.metric), of: colours[i % colours.length], values, metric: s.metric }
    })
    return { times, lines }
  }, [series])
  const shown = only === undefined || !lines[only] ? lines : [lines[only]]
  return html`
    <${Graph} times=${times} lines=${shown} height=${340} from=${from} to=${to} onSelect=${onSelect} />
    ${series.length > mostLines && html`<p class="small soft">The first ${mostLines} of ${exact(series.length)} series are shown. Narrow the query with topk().</p>`}
    <div class="legend lines">${lines.map((l, i) => html`
      <button class="holder" aria-pressed=${only === i} onClick=${() => setOnly(only === i ? undefined : i)}><i style=${{ background: `var(${l.of})` }} /><${Metric} of=${l.metric} /></button>`)}</div>`
}

const quoted = (v) => JSON.stringify(v)
const nameOf = (m) => (m.__name__ || '') + (Object.keys(m).length > (m.__name__ ? 1 : 0) ? '{' + Object.entries(m).filter(([k]) => k !== '__name__').map(([k, v]) => k + '=' + quoted(v)).join(', ') + '}' : '') || 'value'

/** Renders a series name and its labels in different shades. */
function Metric({ of }) {
  const labels = Object.entries(of).filter(([k]) => k !== '__name__')
  return html`<span class="metric">${of.__name__ || (labels.length === 0 && 'value')}${labels.length > 0 && html`<span class="soft">{${labels.map(([k, v], i) => html`${i > 0 && ', '}${k}=<span class="text">${quoted(v)}</span>`)}}</span>`}</span>`
}
