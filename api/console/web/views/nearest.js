// Suggests a metric for a misspelled name in a query without results.

import { html, useEffect, useState } from '../lib/ui.js'
import { selectorOf } from '../format.js'
import { listNames } from './metriclist.js'
import { metricNamesOf } from './syntax.js'

/** Offers the nearest name for the query's first unknown metric, and passes the corrected query to `onChoose`. */
export function NearestMetric({ query: { expr, tenant, range, end }, onChoose }) {
  const [found, setFound] = useState()
  useEffect(() => {
    const used = metricNamesOf(expr), abort = new AbortController(), to = +end || Date.now() / 1000
    setFound(undefined)
    if (used.length === 0) return
    const suggest = ({ data }) => setFound(used.filter((u) => !data.includes(u.name)).map((u) => ({ ...u, expr, near: nearest(u.name, data) })).find((u) => u.near))
    listNames(tenant, to - range, to, abort.signal).then(suggest, () => {}) // the general advice remains
    return () => abort.abort()
  }, [expr, tenant, range, end])
  if (found?.expr !== expr) return null
  const choose = () => onChoose(expr.slice(0, found.from) + selectorOf(found.near) + expr.slice(found.to))
  return html`<p>Did you mean <button class="plain" style=${{ display: 'inline' }} onClick=${choose} data-test="nearest"><code class="link">${found.near}</code></button> instead of <code>${found.name}</code>?</p>`
}

/** Returns the name with the fewest edits among the names that contain the text or differ in at most a third of it. */
function nearest(text, names) {
  const typed = text.toLowerCase(), mostEdits = Math.ceil(typed.length / 3)
  let best, least = Infinity
  for (const name of names) {
    const lower = name.toLowerCase(), extra = Math.abs(lower.length - typed.length), contains = lower.includes(typed)
    if (extra >= least || (!contains && extra > mostEdits)) continue
    const edits = contains ? extra : editDistance(typed, lower)
    if (edits >= least || (!contains && edits > mostEdits)) continue
    best = name
    least = edits
  }
  return best
}

/** Counts the insertions, deletions, replacements and swaps of neighbours that turn a into b. */
function editDistance(a, b) {
  const rows = [Array.from({ length: b.length + 1 }, (_, j) => j)]
  for (let i = 1; i <= a.length; i++) {
    const row = [i], above = rows[i - 1]
    for (let j = 1; j <= b.length; j++) {
      const swapped = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1]
      row[j] = Math.min(above[j] + 1, row[j - 1] + 1, above[j - 1] + (a[i - 1] === b[j - 1] ? 0 : 1), swapped ? rows[i - 2][j - 2] + 1 : Infinity)
    }
    rows.push(row)
  }
  return rows[a.length][b.length]
}
