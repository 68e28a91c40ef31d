// The address of a view: #/tenants/team-a?sort=series.

import { useLayoutEffect, useState } from './lib/ui.js'

function read() {
  const [path, query = ''] = location.hash.replace(/^#\/?/, '').split('?')
  return { path: path.split('/').filter(Boolean).map(decodeSafely), query: Object.fromEntries(new URLSearchParams(query)) }
}

function decodeSafely(text) {
  try { return decodeURIComponent(text) } catch { return text }
}

export function useRoute() {
  const [route, update] = useState(read)
  // An ordinary effect runs after the first paint, and would miss a change of the address before it.
  useLayoutEffect(() => {
    const changed = () => update(read())
    addEventListener('hashchange', changed)
    return () => removeEventListener('hashchange', changed)
  }, [])
  return route
}

/** The address of a view with its parameters; empty ones are left out. */
export function to(path, query = {}) {
  const used = Object.entries(query).filter(([, v]) => v !== '' && v != null && v !== false)
  return '#/' + [path].flat().map(encodeURIComponent).join('/') + (used.length ? '?' + new URLSearchParams(used) : '')
}

/**
 * Changes the parameters of the present view. The browser's way back leads to those before, except
 * for the letters of a search.
 */
export function setQuery(changes) {
  const { path, query } = read(), next = to(path, { ...query, ...changes })
  if (next === to(path, query)) return
  if ('match' in changes) history.replaceState(null, '', next)
  else history.pushState(null, '', next)
  dispatchEvent(new Event('hashchange'))
}
