// Routing by URL fragment, such as #/tenants/team-a?sort=series.

import { useLayoutEffect, useState } from './lib/ui.js'
import { allCovered, covered, forTenant } from './audience.js'

/** Reports whether a parameter applies. A tenant's views can select only the tenants that its token covers. */
const applies = ([name, value]) => !forTenant || name !== 'tenant' || covered.includes(value) || (covered.length > 0 && value === allCovered)

function read() {
  const [path, query = ''] = location.hash.replace(/^#\/?/, '').split('?')
  return { path: path.split('/').filter(Boolean).map(decodeSafely), query: Object.fromEntries([...new URLSearchParams(query)].filter(applies)) }
}

function decodeSafely(text) {
  try { return decodeURIComponent(text) } catch { return text }
}

export function useRoute() {
  const [route, update] = useState(read)
  // useEffect runs after the first paint and would miss an earlier URL change.
  useLayoutEffect(() => {
    const changed = () => update(read())
    addEventListener('hashchange', changed)
    return () => removeEventListener('hashchange', changed)
  }, [])
  return route
}

/** Returns the URL of a view, omitting empty parameters. */
export function to(path, query = {}) {
  const used = Object.entries(query).filter(applies).filter(([, v]) => v !== '' && v != null && v !== false)
  return '#/' + [path].flat().map(encodeURIComponent).join('/') + (used.length ? '?' + new URLSearchParams(used) : '')
}

/**
 * Changes the parameters of the current view. Each change adds a browser history entry, except for
 * typing in a search field.
 */
export function setQuery(changes) {
  const { path, query } = read(), next = to(path, { ...query, ...changes })
  if (next === to(path, query)) return
  if ('match' in changes) history.replaceState(null, '', next)
  else history.pushState(null, '', next)
  dispatchEvent(new Event('hashchange'))
}
