// Query results as a table that can be sorted by any column and copied to a spreadsheet.

import { html, useMemo, useState } from '../lib/ui.js'
import { exact, parseSample, toField } from '../format.js'
import { CopyButton } from '../parts.js'

const mostRows = 500

export function ResultTable({ series }) {
  const [sort, setSort] = useState({}) // initially in response order
  const { columns, common } = useMemo(() => columnsOf(series), [series])
  const rows = useMemo(() => {
    const all = series.map((s) => ({ s, value: valueOf(s) }))
    if (sort.by === undefined) return all
    const name = columns[sort.by], text = ({ s }) => s.metric[name] ?? '', way = sort.up ? 1 : -1
    return all.sort((a, b) => (name === undefined ? byValue(a.s, b.s, way) : way * text(a).localeCompare(text(b), 'en', { numeric: true })))
  }, [series, sort, columns])
  const heading = (by, name, number) => html`
    <th class=${number && 'num'} aria-sort=${sort.by !== by ? undefined : sort.up ? 'ascending' : 'descending'}>
      <button type="button" onClick=${() => setSort({ by, up: sort.by === by ? !sort.up : by !== -1 })}>${name}${sort.by === by && (sort.up ? ' ↑' : ' ↓')}</button></th>`
  return html`
    <div class="row">${common.length > 0 && html`<span class="small soft">Common labels: ${common.map(([k, v], i) => html`${i > 0 && ', '}<code>${k}=${JSON.stringify(v)}</code>`)}</span>`}
      <span class="spread" /><${CopyButton} text=${() => forSpreadsheet(columns, rows)} label="copy the table" /></div>
    <div class="scroll"><table data-test="results"><thead><tr>${columns.map((name, i) => heading(i, name))}${heading(-1, 'Value', true)}</tr></thead>
      <tbody>${rows.slice(0, mostRows).map(({ s, value }) => html`
        <tr>${columns.map((name) => html`<td class="mono">${s.metric[name]}</td>`)}<td class="num mono">${value}</td></tr>`)}</tbody></table></div>
    ${rows.length > mostRows && html`<p class="small soft">The first ${mostRows} of ${exact(rows.length)} series are shown. Copying includes all of them.</p>`}`
}

/** Splits the labels into those that differ between series and those common to all. */
function columnsOf(series) {
  const names = [...new Set(series.flatMap((s) => Object.keys(s.metric)))]
  const differ = names.filter((name) => series.length === 1 || series.some((s) => s.metric[name] !== series[0].metric[name]))
  return { columns: differ, common: names.filter((name) => !differ.includes(name)).map((name) => [name, series[0].metric[name]]) }
}

/** Compares series by value, sorting NaN last. */
function byValue(a, b, way) {
  const [x, y] = [a, b].map((s) => parseSample(s.value?.[1] ?? s.histogram?.[1].count ?? 'NaN'))
  return Number.isNaN(x) || Number.isNaN(y) ? Number.isNaN(x) - Number.isNaN(y) : x === y ? 0 : way * (x - y)
}

/** Formats a series' sample, or its range of samples, which may mix floats and native histograms. */
function valueOf(s) {
  const write = (v) => (typeof v === 'string' ? v : [histogramTotals(v), ...(v.buckets || []).map(bucket)].join(', '))
  const instant = s.value ?? s.histogram
  if (instant) return write(instant[1])
  const samples = [...(s.values || []), ...(s.histograms || [])].sort((a, b) => a[0] - b[0])
  return samples.map(([t, v]) => `${write(v)} at ${toField(t * 1000).replace('T', ' ')}`).join('\n')
}

const histogramTotals = (h) => `count ${h.count}, sum ${h.sum}`

/** The brackets of a bucket's interval, indexed by the query API's boundary rule. */
const brackets = ['(]', '[)', '()', '[]']
const bucket = ([rule, low, high, count]) => `${brackets[rule][0]}${low}, ${high}${brackets[rule][1]}: ${count}`

/** Returns tab-separated text. Label values that a spreadsheet would run as formulas are escaped. */
function forSpreadsheet(columns, rows) {
  const field = (text = '') => (/^[=+@-]/.test(text) ? "'" : '') + text.replace(/[\t\r\n]+/g, ' ')
  const lines = rows.map(({ s, value }) => [...columns.map((name) => field(s.metric[name])), value.replaceAll('\n', ' ')])
  return [[...columns, 'value'], ...lines].map((line) => line.join('\t')).join('\n') + '\n'
}
