// Requests to the node that served this page, and their authentication.
//
// The token is kept in browser storage and sent as a header. A cookie would also be sent with
// requests from other sites, and to every other server on this machine.

import { allCovered, covered, errorText, forTenant, namedTenant, tenantWarnings, unavailable } from './audience.js'

/** The path under which a proxy serves the console, such as /muster, or ''. */
export const prefix = new URL('..', import.meta.url).pathname.replace(/\/+/g, '/').slice(0, -1)

// Consoles under different prefixes share the browser's storage, but may belong to different ports or clusters.
const tokenKey = 'muster-token' + prefix

export class Problem extends Error {
  constructor(status, body, causes) {
    super(errorText(body.error || 'the node responded with status ' + status, causes, body))
    this.causes = causes || []
    this.status = status
    this.field = body.field
    this.next = body.next
    this.kind = body.errorType
  }
}

let token = sessionStorage.getItem(tokenKey) || localStorage.getItem(tokenKey) || ''
let accepted = false // whether the node has accepted the token
let owner // the token's tenant
const tried = new Set() // other tabs' tokens, which may have been revoked

/**
 * Channel to the console's other tabs. A tab without a valid token posts null to request their
 * token and its tenants, and '' announces a sign-out.
 */
const tabs = new BroadcastChannel(tokenKey)
tabs.onmessage = ({ data }) => {
  if (data === null) {
    if (accepted) share(true, owner)
  } else if (data === '') {
    forget()
    dispatchEvent(new CustomEvent('muster-signed-out', { detail: new Problem(401, { error: 'you have signed out in another tab' }) }))
  } else {
    const [offered, ...tenants] = data.split(' ')
    if (accepted || offered === token || tried.has(offered) || (namedTenant && !tenants.includes(namedTenant))) return
    tried.add(offered)
    token = offered
    sessionStorage.setItem(tokenKey, token)
    dispatchEvent(new Event('muster-signed-in'))
  }
}

/** Uses the token for later requests. With keep, it is remembered after all tabs are closed. */
export function signIn(text, keep) {
  forget()
  token = text.replace(/[\s\p{C}\p{Pi}\p{Pf}"'`]/gu, '') // a pasted token may contain quotes and line breaks
  ;(keep ? localStorage : sessionStorage).setItem(tokenKey, token)
}

function forget() {
  token = ''
  tried.clear()
  accepted = false
  sessionStorage.removeItem(tokenKey)
  localStorage.removeItem(tokenKey)
}

export function signOut() {
  forget()
  tabs.postMessage('')
}

/** Shares the token with other tabs if the node accepted it, and otherwise requests theirs. */
export function share(works, tenant) {
  owner = tenant
  accepted = works
  if (!works) tabs.postMessage(null)
  else if (token) tabs.postMessage(forTenant ? [token, tenant, ...covered].join(' ') : token)
}

export const hasToken = () => token !== ''

/** Returns the headers that identify the user. Muster-Console turns off the challenge for basic authentication. */
const authorized = (tenant) => ({
  ...(token && { Authorization: 'Bearer ' + token }),
  ...(forTenant && { 'Muster-Console': 'true' }),
  ...(tenant && tenant !== allCovered && { 'THANOS-TENANT': encodeURI(tenant) }),
})

/** Returns the URL and the headers of a request. On the write port, the parameter `tenant` becomes a header. */
export function addressOf(path, tenant) {
  const url = new URL(prefix + path, location.origin)
  if (tenant) url.searchParams.set('tenant', tenant)
  if (!forTenant) return [url, authorized()]
  const headers = authorized(url.searchParams.get('tenant') || namedTenant)
  url.searchParams.delete('tenant')
  return [url, headers]
}

/** Exchanges the one-time secret in the URL from `muster console` for a token. */
export async function useAddress() {
  const once = /^#once=([\w-]+)$/.exec(location.hash)?.[1]
  if (!once || forTenant) return
  history.replaceState(null, '', location.pathname)
  const answer = await fetch(prefix + '/console/session', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify({ once }) })
  if (answer.ok) signIn((await answer.json()).token, true) // the token expires when `muster console` exits
}

/** Sends a request under /api/v1 and returns the decoded response and its headers. */
export async function request(path, { method = 'GET', tenant, body, form, signal, timeout = 15000, ifVersion } = {}) {
  const [url, headers] = addressOf('/api/v1' + path, tenant)
  if (body !== undefined) headers['Content-Type'] = 'application/json'
  if (ifVersion) headers['If-Match'] = `"${ifVersion}"`
  const signals = [AbortSignal.timeout(timeout), ...(signal ? [signal] : [])]
  let answer, text
  try {
    answer = await fetch(url, {
      method, headers, signal: AbortSignal.any(signals), cache: 'no-store',
      body: form ? new URLSearchParams(form) : body === undefined ? undefined : JSON.stringify(body),
    })
    text = await answer.text()
  } catch (err) {
    if (signal?.aborted) throw err
    throw new Problem(0, { error: err.name === 'TimeoutError' ? 'the request to this node timed out' : 'this node is not responding' })
  }
  const type = answer.headers.get('Content-Type') || ''
  const content = type.includes('json') ? JSON.parse(text) : { error: text.trim() }
  if (forTenant && ['unavailable', 'internal'].includes(content.errorType)) content.error = unavailable
  if (forTenant && content.warnings && !answer.headers.has('Muster-Complete')) content.warnings = tenantWarnings(content.warnings)
  if (answer.ok) return [content, answer.headers]
  const problem = new Problem(answer.status, content, answer.headers.get('Muster-Causes')?.split(','))
  const refused = answer.status === 401 || (forTenant && content.errorType === 'forbidden')
  if (refused && headers.Authorization === authorized().Authorization) { // another tab may have replaced the token
    accepted = false
    dispatchEvent(new CustomEvent('muster-signed-out', { detail: problem }))
  }
  throw problem
}

export const get = async (path, options) => (await request(path, options))[0]

/** Appends a query string to the path, omitting empty parameters. */
export function withQuery(path, parameters) {
  const used = Object.entries(parameters).filter(([, v]) => v !== undefined && v !== null && v !== '' && v !== false)
  return used.length ? path + '?' + new URLSearchParams(used) : path
}
