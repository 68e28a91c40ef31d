// Query view: several PromQL queries over one tenant or all, and one time range. The URL holds its state.

import { html, useEffect, useMemo, useRef, useState } from '../lib/ui.js'
import { get, prefix } from '../api.js'
import { allCovered, forTenant } from '../audience.js'
import { duration, selectorOf } from '../format.js'
import { Failure, Head, Icon, None, Notice, Switch, Tag } from '../parts.js'
import { Answer } from './answer.js'
import { Editor, insertSelector, setText, textOf } from './editor.js'
import { MetricList } from './metriclist.js'
import { NearestMetric } from './nearest.js'
import { defaultStep, useQuery } from './queryrun.js'
import { TenantChoice } from './tenantchoice.js'
import { TimeFields } from './timefields.js'
import { setQuery } from '../route.js'

const ranges = [[900, '15 min'], [3600, '1 h'], [21600, '6 h'], [86400, '1 day'], [604800, '7 days'], [2592000, '30 days'], [7776000, '90 days'], [31536000, '1 year']]
const refreshes = [['', 'no refresh'], [5, 'every 5 s'], [10, 'every 10 s'], [30, 'every 30 s'], [60, 'every minute']]

/** The URL parameters of the queries: expr, expr2, and so on. `queries` is their number, including empty queries. */
const exprKeys = Array.from({ length: 10 }, (_, i) => (i ? `expr${i + 1}` : 'expr'))

function expressionsOf(query) {
  const length = Math.max(1, +query.queries || 1, exprKeys.findLastIndex((key) => query[key]) + 1)
  return exprKeys.slice(0, length).map((key) => query[key] || '')
}

/** Reports whether a URL parameter is a number of seconds that a date can hold. */
const isSeconds = (value) => value > 0 && value < 1e12

export function Query({ route, me }) {
  const { tenant = '', show = 'graph', step = '', refresh = '', metrics = '', match = '' } = route.query
  const range = isSeconds(route.query.range) ? +route.query.range : 3600
  const end = isSeconds(Math.abs(route.query.end)) ? route.query.end : ''
  const stacked = route.query.stacked === '1'
  const historyKey = 'muster-queries' + prefix + (forTenant ? `/${me.id}/${me.created_ms}${me.match ?? ''}` : '')
  const whose = tenant === allCovered ? 'all tenants that your token covers' : tenant || me.id
  const exprs = expressionsOf(route.query)
  const editors = useMemo(() => exprKeys.map(() => ({})), []), focused = useRef(0)
  const [, redraw] = useState() // each result advances the displayed time range
  const [unfolded, setUnfolded] = useState(false) // a narrow screen folds the less common controls
  const [resets, setResets] = useState(0) // choosing the current period also discards a refused time
  const drafts = () => exprs.map((_, i) => textOf(editors[i]))
  const change = (more, texts = drafts()) => setQuery({
    ...Object.fromEntries(exprKeys.map((key, i) => [key, texts[i]])), queries: texts.length > 1 && texts.length, ...more,
  })
  const choosePeriod = (seconds) => {
    setResets(resets + 1)
    change({ range: seconds, end: '' })
  }
  const add = () => {
    focused.current = exprs.length
    change({}, [...drafts(), ''])
  }
  const remove = (index) => {
    const texts = drafts().toSpliced(index, 1)
    texts.forEach((text, i) => setText(editors[i], text))
    change({}, texts)
  }
  const insert = (name) => {
    setQuery({ metrics: false })
    insertSelector(editors[Math.min(focused.current, exprs.length - 1)], selectorOf(name))
  }

  return html`
    <${Head} title="Query" about=${forTenant ? `PromQL over the series of ${whose}${me.match ? ' that match ' + me.match : ''}.` : 'PromQL over one tenant or all.'}><${TenantChoice} value=${tenant} all together onChange=${(t) => change({ tenant: t })} /><//>
    <section class=${'stack query-controls' + (unfolded ? ' unfolded' : '')}>
      <div class="row">
        <${Switch} label="result format" value=${show} options=${[['graph', 'Graph'], ['table', 'Table']]} onChange=${(v) => change({ show: v })} />
        ${show === 'graph' && html`<${Switch} label="period" value=${range} options=${ranges.some(([r]) => r === range) ? ranges : [...ranges, [range, duration(range)]]} onChange=${choosePeriod} />`}
        ${end ? html`<button class="button small folded" onClick=${() => change({ end: '' })}>up to now</button>` : html`
          <select aria-label="refresh" class="folded" value=${refresh} onChange=${(e) => change({ refresh: e.target.value })} data-test="refresh">${refreshes.map(([v, name]) => html`<option value=${v}>${name}</option>`)}</select>`}
        <button class="button" aria-expanded=${Boolean(metrics)} onClick=${() => setQuery({ metrics: !metrics })} data-test="list-metrics"><${Icon} name="search" size=${13} />Metrics</button>
        <button class="button unfold" aria-expanded=${unfolded} onClick=${() => setUnfolded(!unfolded)} data-test="options">Options</button>
      </div>
      <${Period} show=${show} range=${range} end=${end} step=${step} resets=${resets} onChange=${change}>
        ${show === 'graph' && html`<${Switch} label="graph type" value=${stacked} options=${[[false, 'Lines'], [true, 'Stacked']]} onChange=${(v) => setQuery({ stacked: v && 1 })} />`}
      <//>
    </section>
    ${metrics && html`<${MetricList} tenant=${tenant} range=${range} end=${end} match=${match} onChoose=${insert} />`}
    ${exprs.map((expr, i) => html`
      <${Panel} key=${i} query=${{ expr, tenant, show, range, end, step, refresh }} stacked=${stacked} editor=${editors[i]} historyKey=${historyKey} onChange=${change} onResult=${redraw}
        onFocus=${() => { focused.current = i }} onRemove=${exprs.length > 1 && (() => remove(i))} />`)}
    <div><button class="button" disabled=${exprs.length === exprKeys.length} onClick=${add} data-test="add-query">Add query</button></div>`
}

const example = 'count by (job) (up)'
const keys = 'Enter to run, Shift+Enter for a new line'

/** The error of Prometheus' engine for a type that only an instant query can return. It has no code. */
const wrongType = /invalid expression type "(range vector|string)" for range query/

/** One query's editor and result. */
function Panel({ query, stacked, editor, historyKey, onChange, onResult, onFocus, onRemove }) {
  const { result, error, busy, late, run, stop } = useQuery(query)
  const tableOnly = error?.message.match(wrongType)?.[1]
  const [formatError, setFormatError] = useState()
  useEffect(() => { onResult(result?.received) }, [result])
  useEffect(() => {
    setFormatError(undefined)
    if (query.expr.trim()) remember(historyKey, query.expr)
  }, [query.expr])
  const submit = () => {
    setFormatError(undefined)
    setQuery({ metrics: false }) // the list would push the result off the screen
    if (textOf(editor) === query.expr) run(false)
    else onChange({})
  }
  const replace = (text) => {
    setText(editor, text)
    onChange({})
  }
  const format = async () => {
    const text = textOf(editor)
    setFormatError(undefined)
    try {
      const { data } = await get('/format_query', { method: 'POST', form: { query: text } })
      if (editor.current.dom.isConnected && textOf(editor) === text) replace(data)
    } catch (problem) { setFormatError(problem) }
  }
  return html`
    <div class="stack" data-test="panel">
      <section class="card" onfocusin=${onFocus}><div class="body query-editor">
        <${Editor} view=${editor} value=${query.expr} tenant=${query.tenant} onRun=${submit} />
        <div class="row tight">
          <button class="button main" title=${keys} onClick=${submit} data-test="run">Run</button>
          <button class="button" onClick=${format} data-test="format">Format</button>
          <${Earlier} historyKey=${historyKey} onChoose=${replace} />
          ${onRemove && html`<button class="button" onClick=${onRemove} data-test="remove-query">Remove</button>`}
          <button class="button" disabled=${!busy} onClick=${stop} data-test=${busy ? 'stop' : undefined}><${Icon} name="close" size=${13} />Stop</button>
        </div>
      </div></section>
      ${busy && late && html`<div><${Tag} kind="warn" icon="running">still waiting for a response<//></div>`}
      ${formatError && html`<${Failure} of=${formatError} />`}
      ${error && (error.kind === 'unavailable' ? html`
        <${Notice} kind="warn" data-test="incomplete"><div class="stack"><b>The result would be incomplete</b><span>${error.message}</span>
          <div><button class="button small" onClick=${() => run(true)} data-test="partial">Show partial result</button></div></div><//>` : tableOnly ? html`
        <${Notice}><div class="stack"><b>A ${tableOnly} cannot be drawn as a graph</b>
          ${tableOnly !== 'string' && html`<span>Show its samples in the table, or apply a function such as <code>rate()</code> or <code>avg_over_time()</code>.</span>`}
          <div><button class="button small" onClick=${() => onChange({ show: 'table' })} data-test="show-table">Show table</button></div></div><//>` : html`<${Failure} of=${error} />`)}
      ${result && !tableOnly && html`<${Answer} ...${result} stacked=${stacked} outdated=${Boolean(error || late)} suggestion=${html`<${NearestMetric} query=${query} onChoose=${replace} />`}
        onSelect=${(from, to) => onChange({ range: Math.max(60, Math.round(to - from)), end: Math.round(to) })} />`}
      ${!query.expr && !onRemove && html`<section class="card"><${None} icon="query" title="Enter a query">Try <button class="link plain" style=${{ display: 'inline' }} onClick=${() => replace(example)}><code>${example}</code></button><p class="small">${keys}</p><//></section>`}
    </div>`
}

function remembered(historyKey) {
  try { return [JSON.parse(localStorage.getItem(historyKey) || '[]')].flat() } catch { return [] }
}

/** Saves a query in this browser's history of the last 50. */
function remember(historyKey, expr) {
  localStorage.setItem(historyKey, JSON.stringify([expr, ...remembered(historyKey).filter((e) => e !== expr)].slice(0, 50)))
}

const Earlier = ({ historyKey, onChoose }) => {
  const all = remembered(historyKey)
  return all.length > 0 && html`
    <select aria-label="query history" class="earlier" value="" onChange=${(e) => onChoose(e.target.value)} data-test="history">
      <option value="">history</option>${all.map((e) => html`<option value=${e}>${e.length > 100 ? e.slice(0, 100) + '…' : e}</option>`)}</select>`
}

/** Buttons that move the time range by half its length. A range that reaches the present follows it again. */
function Shift({ range, end, onChange }) {
  const shift = (direction) => {
    const now = Date.now() / 1000
    const next = Math.round(+end || now) + direction * Math.ceil(range / 2)
    onChange({ end: direction > 0 && next + Math.min(60, range / 4) > now ? '' : next }) // the margin covers the time since the first step back
  }
  const button = (name, icon, direction, disabled) => html`
    <button class="button small" aria-label=${name} title=${`${name} by ${duration(range / 2)}`} disabled=${disabled} onClick=${() => shift(direction)} data-test=${name}><${Icon} name=${icon} size=${13} /></button>`
  return html`<div class="row tight">${button('earlier', 'previous', -1, false)}${button('later', 'next', 1, !end || end * 1000 > Date.now())}</div>`
}

/** Inputs for the query's time range, with a precision of one second, and for its step. */
function Period({ show, range, end, step, resets, onChange, children }) {
  return html`
    <div class="row folded">
      ${show === 'graph' && html`<${Shift} range=${range} end=${end} onChange=${onChange} />`}
      <${TimeFields} show=${show} range=${range} end=${end} resets=${resets} onChange=${onChange} />
      ${show === 'graph' && html`
        <label class="row tight small soft">step<input key=${step} class="step-field" defaultValue=${step} placeholder=${`auto: ${defaultStep(range)}s`} data-test="step"
          onChange=${(e) => onChange({ step: e.target.value.trim() })} /></label>`}
      ${children}
    </div>`
}
