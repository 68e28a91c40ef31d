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
  const to = Number((+query.end || Date.now() / 1000).toFixed(3))
  const times = show === 'graph' ? stepsOf(query, to) : { time: to }
  const send = async (more) => {
    const form = { query: expr, ...times, ...more, limit: mostSeries, ...(partial && { partial_response: true }) }
    const [answer, headers] = await request(show === 'graph' ? '/query_range' : '/query', { method: 'POST', tenant, signal, timeout, form })
    return { answer, complete: headers.get('Muster-Complete') === 'true' }
  }
  const [steps] = await Promise.all([send(), checkTenant(tenant, signal)])
  const all = times.end < to ? joined(steps, await send({ start: to, end: to })) : steps
  return { ...all, expr, tenant, show, from: times.start, lastStep: times.end, to, step: times.step, received: Date.now(), seconds: (performance.now() - began) / 1000 }
}

/** Joins the responses of two consecutive range queries. */
function joined(first, second) {
  const both = (read) => [first, second].flatMap(({ answer }) => read(answer) ?? [])
  const bySeries = Map.groupBy(both((a) => a.data.result), (s) => JSON.stringify(s.metric))
  const result = [...bySeries.values()].map((parts) => {
    const samples = ['values', 'histograms'].map((kind) => [kind, parts.flatMap((s) => s[kind] ?? [])])
    return { metric: parts[0].metric, ...Object.fromEntries(samples.filter(([, all]) => all.length > 0)) }
  })
  const notes = (kind) => [...new Set(both((a) => a[kind]))]
  return { answer: { data: { ...first.answer.data, result }, warnings: notes('warnings'), infos: notes('infos') }, complete: first.complete && second.complete }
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

/** Matches queries whose values depend on the request's range, so that they cannot be sent in two parts. */
const usesRange = /\b(start|end|range)\s*\(/i

/**
 * Returns the time parameters of a graph. Points are aligned to the step, so that a refresh does not move them and
 * can use the node's cache. The last step can therefore be before `to`, which needs a second request.
 */
function stepsOf({ expr, range, step: text }, to) {
  const step = text ? parseDuration(text) : defaultStep(range)
  if (!step) throw new Error(`invalid step ${JSON.stringify(text)}: enter a duration such as 15s or 1m30s, or clear the field`)
  const origin = usesRange.test(expr) ? to : 0
  const align = (t) => Number((origin + Math.floor((t - origin) / step) * step).toFixed(3))
  return { start: align(to - Math.max(range, step)), end: align(to), step }
}

/** Returns a round step that gives about 300 points. */
export function defaultStep(range) {
  const steps = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21600, 43200, 86400]
  return steps.find((s) => s >= range / 300) || 86400
}
