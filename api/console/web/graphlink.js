// Opens the links of Prometheus' query page, such as an alert's /graph?g0.expr=up&g0.tab=1.

import { namedTenant } from './audience.js'
import { prefix, withQuery } from './api.js'
import { parseDuration } from './format.js'
import { to } from './route.js'

export const openedByLink = location.pathname.endsWith('/graph')

/** Replaces the link with the URL of the query view. All queries get the times, the tab and the stacking of the first. */
export function followLink() {
  const link = new URLSearchParams(location.search)
  const panels = [...link.keys()].filter((key) => /^g\d+\.expr$/.test(key)).map((key) => parseInt(key.slice(1))).sort((a, b) => a - b)
  const option = (name) => link.get(`g${panels[0]}.${name}`) || ''
  const graph = ['0', 'graph'].includes(option('tab'))
  const end = ((!graph && option('moment_input')) || option('end_input')).replace(' ', 'T')
  history.replaceState(null, '', withQuery(prefix + '/', { tenant: namedTenant }) + to('query', {
    tenant: link.get('tenant'),
    ...Object.fromEntries(panels.map((n, i) => [i ? `expr${i + 1}` : 'expr', link.get(`g${n}.expr`)])),
    show: !graph && 'table',
    range: parseDuration(option('range_input')),
    end: Date.parse(/T[\d:.]+$/.test(end) ? end + 'Z' : end) / 1000 || '', // Prometheus writes UTC without a zone
    stacked: (option('stacked') === '1' || option('display_mode') === 'stacked') && 1, // Prometheus 2 and 3
    step: option('step_input') || option('res_step'),
  }))
}
