// API responses that are polled while a view displays them.

import { useEffect, useState } from './lib/ui.js'
import { get, withQuery } from './api.js'
import { forTenant } from './audience.js'

const kept = new Map()

class Resource {
  constructor(path) {
    this.path = path
    this.watchers = new Map()
    this.state = { data: undefined, error: undefined, at: 0, loading: true }
  }

  watch(notify, every) {
    clearTimeout(this.forget)
    this.watchers.set(notify, every)
    if (Date.now() - this.state.at > every / 2) this.load()
    else this.schedule()
    return () => {
      this.watchers.delete(notify)
      if (this.watchers.size) return
      clearTimeout(this.timer)
      this.forget = setTimeout(() => this.watchers.size || kept.delete(this.path), 60000)
    }
  }

  schedule() {
    clearTimeout(this.timer)
    if (this.watchers.size && !document.hidden) this.timer = setTimeout(() => this.load(), Math.min(...this.watchers.values()))
  }

  async load() {
    if (this.running) return this.running
    this.running = get(this.path, { timeout: timeoutFor(this.path) }).then(
      (data) => { this.state = { data, at: Date.now() } },
      (error) => { this.state = { ...this.state, error, loading: false } },
    )
    await this.running
    this.running = undefined
    for (const notify of this.watchers.keys()) notify(this.state)
    this.schedule()
  }
}

/**
 * Returns the request timeout in milliseconds. A node serves the status from local state, so if
 * that takes seconds, the node is hung and the page is out of date.
 */
const timeoutFor = (path) => (path === statusPath || path.startsWith(statusPath + '?') ? 4000 : path.startsWith('/cluster/') ? 15000 : 65000)

document.addEventListener('visibilitychange', () => {
  if (!document.hidden) for (const resource of kept.values()) if (resource.watchers.size) resource.load()
})

/** Polls a path every `every` milliseconds. After an error, the last response stays available. */
export function useLive(path, every = 5000) {
  const resource = path ? kept.get(path) || new Resource(path) : undefined
  if (path) kept.set(path, resource)
  const [, update] = useState()
  useEffect(() => resource?.watch(update, every), [resource, every])
  return { ...(resource?.state || {}), refresh: () => resource?.load() }
}

const statusPath = forTenant ? '/tenant' : '/cluster/status?consistency=local'

/** Polls the status of the cluster or of a tenant, which all views share. */
export const useStatus = (tenant) => useLive(withQuery(statusPath, { tenant }), forTenant ? 5000 : 2000)

/** Prefetches the cluster status. */
export function prepareStatus() {
  const resource = new Resource(statusPath)
  kept.set(statusPath, resource)
  resource.load()
}

const histories = { cluster: undefined, node: undefined }
const hour = 3600e3

/** Polls the recent statistics of the cluster or of each node, requesting only new points. */
export function useHistory(by = 'cluster', minutes = 60) {
  const [, update] = useState(0)
  useEffect(() => {
    let timer, ended = false
    const load = async () => {
      if (document.hidden) {
        timer = setTimeout(load, 1000)
        return
      }
      const old = histories[by]
      const known = old && Date.now() - old.end_ms < hour / 2 ? old : undefined
      try {
        const answer = await get(withQuery('/history', { by, since_ms: known?.end_ms ?? (minutes < 60 ? Date.now() - minutes * 60000 : '') }))
        histories[by] = known ? append(known, answer) : answer
      } catch { /* the page header reports an unresponsive node */ }
      if (ended) return
      update((n) => n + 1)
      timer = setTimeout(load, 10000)
    }
    load()
    return () => { ended = true; clearTimeout(timer) }
  }, [by, minutes])
  return histories[by]
}

function append(old, next) {
  const most = hour / 1000 / next.step_seconds
  const added = Math.round((next.end_ms - old.end_ms) / 1000 / next.step_seconds)
  if (added <= 0) return old
  const lists = (a = {}, b = {}) => Object.fromEntries(Object.keys({ ...a, ...b }).map((name) => {
    const before = a[name] || []
    return [name, [...before, ...pad(b[name] || [], added)].slice(-most)]
  }))
  const out = { ...next, cluster: lists(old.cluster, next.cluster) }
  if (next.nodes) {
    out.nodes = Object.fromEntries(Object.keys({ ...old.nodes, ...next.nodes }).map((name) => [name, lists(old.nodes?.[name], next.nodes[name])]))
  }
  return out
}

const pad = (list, length) => [...Array(Math.max(0, length - list.length)).fill(null), ...list.slice(-length)]

/** Returns the timestamps of a list of points, in seconds. */
export function timesOf(history, list) {
  return list.map((_, i) => history.end_ms / 1000 - (list.length - 1 - i) * history.step_seconds)
}

/** Returns the latest value within the last 30 seconds. */
export const last = (list) => list?.slice(-3).findLast((v) => v != null)
