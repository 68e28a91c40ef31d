// Runs and refreshes one query.

import { useEffect, useRef, useState } from '../lib/ui.js'
import { get, request } from '../api.js'
import { forTenant } from '../audience.js'
import { parseDuration } from '../format.js'

const mostSeries = 2000

/** A refresh may take three times as long as the previous request, within these limits in milliseconds. */
const shortestTimeout = 10000, longestTimeout = 300000

/** Runs a query whenever its parameters change. After an error, its last result stays available. */
export function useQuery(query) {
  const { expr, tenant, show, range, end, step, refresh } = query
  const parameters = [expr, tenant, show, range, end, step]
  const [state, setState] = useState({}), running = useRef(), partial = useRef(false), took = useRef(0)
  const stop = () => running.current?.abort()
  const run = async (allowPartial, refreshing) => {
    stop()
    running.current = undefined
    if (!expr.trim()) return setState({})
    const abort = new AbortController()
    running.current = abort
    partial.current = allowPartial
    setState((old) => ({ ...(old.result?.expr === expr && old.result.tenant === tenant && old), busy: true }))
    const began = performance.now()
    const patience = refreshing ? Math.min(longestTimeout, Math.max(shortestTimeout, 3 * took.current)) : shortestTimeout
    const overdue = setTimeout(() => running.current === abort && setState((old) => ({ ...old, late: true })), patience / 2)
    const outcome = await evaluate(query, allowPartial, abort.signal, refreshing ? Math.round(patience) : longestTimeout).then((result) => ({ result }), (error) => ({ error }))
    clearTimeout(overdue)
    if (running.current !== abort) return
    took.current = performance.now() - began
    running.current = undefined
    setState((old) => (abort.signal.aborted ? { ...old, busy: false } : { result: old.result, ...outcome }))
  }
  useEffect(() => {
    run(false)
    return stop
  }, parameters)
  useEffect(() => {
    if (!(refresh >= 1) || end) return
    const timer = setInterval(() => { if (!running.current && !document.hidden) run(partial.current, true) }, refresh * 1000)
    return () => clearInterval(timer)
  }, [...parameters, refresh])
  return { ...state, run, stop }
}

async function evaluate(query, partial, signal, timeout) {
  const { expr, tenant, show } = query, began = performance.now()
  const form = { query: expr, ...timesOf(query), limit: mostSeries, ...(partial && { partial_response: true }) }
  const [[answer, headers]] = await Promise.all([
    request(show === 'graph' ? '/query_range' : '/query', { method: 'POST', tenant, signal, timeout, form }),
    checkTenant(tenant, signal),
  ])
  return {
    answer, expr, tenant, show, from: form.start, to: form.end, step: form.step, received: Date.now(),
    complete: headers.get('Muster-Complete') === 'true', seconds: (performance.now() - began) / 1000,
  }
}

/** Throws if the tenant that an operator chose does not exist, because the query API treats an unknown tenant as empty. */
export async function checkTenant(tenant, signal) {
  if (!tenant || forTenant) return
  try {
    await get(`/tenants/${encodeURIComponent(tenant)}?consistency=local`, { signal })
  } catch (error) {
    if ([400, 404].includes(error.status)) throw new Error(`tenant ${JSON.stringify(tenant)} does not exist: choose a tenant from the list, or clear the field to query all tenants`)
  }
}

/** Returns the time parameters of a request. Points are aligned to the step, so a refresh does not move them. */
function timesOf({ show, range, end, step: text }) {
  const to = end ? +end : Date.now() / 1000
  if (show !== 'graph') return { time: to }
  const step = text ? parseDuration(text) : defaultStep(range)
  if (!step) throw new Error(`invalid step ${JSON.stringify(text)}: enter a duration such as 15s or 1m30s, or clear the field`)
  const align = (t) => Number((Math.floor(t / step) * step).toFixed(3))
  return { start: align(to - Math.max(range, step)), end: align(to), step }
}

/** Returns a round step that gives about 300 points. */
export function defaultStep(range) {
  const steps = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21600, 43200, 86400]
  return steps.find((s) => s >= range / 300) || 86400
}
