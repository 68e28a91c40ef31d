// The page frame: cluster name, health and navigation.

import { html, render, useEffect, useRef, useState } from './lib/ui.js'
import { get, hasToken, Problem, share, signOut, useAddress } from './api.js'
import { allCovered, covered, forTenant, namedTenant, setCovered } from './audience.js'
import { followLink, openedByLink } from './graphlink.js'
import { prepareStatus, useLive, useStatus } from './live.js'
import { Icon, Mark, markAsIcon } from './icons.js'
import { Disruption, Notice, Tag } from './parts.js'
import { isUTC, plural, showUTC, zoneName } from './format.js'
import { to, useRoute } from './route.js'
import { Overview } from './views/overview.js'
import { noToken, SignIn } from './views/signin.js'

const later = (name, view) => () => import(`./views/${name}.js`).then((m) => m[view])

const operatorViews = [
  ['Cluster'],
  ['', 'Overview', 'overview', async () => Overview],
  ['nodes', 'Nodes', 'nodes', later('nodes', 'Nodes')],
  ['slots', 'Slots', 'slots', later('slots', 'Slots')],
  ['moves', 'Moves and repairs', 'moves', later('moves', 'Moves')],
  ['blocks', 'Blocks', 'blocks', later('blocks', 'Blocks')],
  ['events', 'Events', 'events', later('events', 'Events')],
  ['Tenants'],
  ['tenants', 'Tenants', 'tenants', later('tenants', 'Tenants'), later('tenant', 'Tenant')],
  ['cardinality', 'Cardinality', 'cardinality', later('cardinality', 'Cardinality')],
  ['metrics', 'Metrics', 'blocks', later('metrics', 'Metrics')],
  ['senders', 'Senders', 'senders', later('senders', 'Senders')],
  ['rules', 'Rules and alerts', 'rules', later('rules', 'Rules')],
  ['Queries'],
  ['query', 'Query', 'query', later('query', 'Query')],
  ['queries', 'Query activity', 'running', later('queries', 'Queries')],
]

const shared = (path) => operatorViews.find((view) => view[0] === path)

const views = !forTenant ? operatorViews : [
  ['Tenant'], ['', 'Usage and limits', 'overview', later('tenant', 'OwnTenant')], ...['cardinality', 'metrics', 'rules', 'Queries', 'query', 'queries'].map(shared),
]

/** The views of a tenant whose requests are restricted by labels. The other views describe the whole tenant. */
const filteredViews = ['Queries', 'query'].map(shared)

/** Hues that identify clusters. Red, amber and green are reserved for health. */
const hues = [255, 290, 325, 200, 50, 175]

/** Derives a hue from the cluster ID, so that the consoles of two clusters look different. */
function hueOf(id) {
  let hash = 7
  for (const c of id || '') hash = (hash * 31 + c.charCodeAt(0)) >>> 0
  return hues[hash % hues.length]
}

/** Returns the route with the covered tenant that its view shows. Only queries can read all covered tenants. */
function withTenant(route, me) {
  if (covered.length === 0) return route
  let tenant = route.query.tenant || namedTenant || allCovered
  if (tenant === allCovered && route.path[0] !== 'query') tenant = covered.includes(me.id) ? me.id : covered[0]
  return { ...route, query: { ...route.query, tenant } }
}

function Frame({ me, onSwitch }) {
  const typed = useRoute(), offered = me.match ? filteredViews : views
  const asked = me.match ? { ...typed, path: ['query'] } : typed, route = withTenant(asked, me), [open, setOpen] = useState(false)
  const chosen = covered.find((id) => id === route.query.tenant), status = useStatus(chosen)
  const queries = useLive(!forTenant && '/queries', 10000)
  const name = chosen ?? me.id ?? status.data?.cluster ?? me.cluster
  const here = route.path[0] || ''
  const current = offered.find((v) => v.length > 1 && v[0] === here) || offered[1]
  const first = useRef(true)
  useEffect(() => {
    setOpen(false)
    scrollTo(0, 0)
    if (!first.current) document.getElementById('main').focus({ preventScroll: true })
    first.current = false
  }, [route.path.join('/')])
  useEffect(() => {
    if (!status.data) return
    const hue = hueOf(status.data.id)
    document.documentElement.style.setProperty('--hue', hue)
    document.querySelector('link[rel=icon]').href = markAsIcon(hue)
  }, [status.data?.id])
  useEffect(() => {
    const state = !forTenant && status.data && !status.data.healthy ? '⚠ ' : ''
    document.title = `${state}${name || 'muster'}: ${current[1]}`
  }, [name, current, status.data?.healthy])
  const tenantState = forTenant && route.query.tenant !== allCovered && (status.data ?? me).state
  const guessed = forTenant && openedByLink && here === 'query' && !me.authenticated && !namedTenant
  const counts = { moves: status.data?.rings?.filter((r) => r.moving > 0).length, queries: queries.data?.queries.length }
  return html`
    <div class=${'shell' + (open ? ' open' : '')}>
      <header class="top">
        <button class="plain menu" aria-label="menu" aria-expanded=${open} onClick=${() => setOpen(!open)}><${Icon} name="menu" size=${20} /></button>
        <a class="brand" href="#/" data-test="cluster"><${Mark} /><span>${name || 'muster'}</span></a>
        <${Health} status=${status} />
        <div class="spread" />
        <span class="who" data-test="who">${forTenant ? 'tenant' : `${me.role} on ${me.node}`}</span>
        ${forTenant && !me.authenticated && html`<button class="button small" data-test="switch-tenant" onClick=${onSwitch}>Switch tenant</button>`}
        <${Zone} />
        <${Theme} />
        ${hasToken() && html`<button class="plain" title="sign out" aria-label="sign out" data-test="sign-out" onClick=${() => { signOut(); location.reload() }}><${Icon} name="leave" /></button>`}
      </header>
      <nav class="side" aria-label="views">
        ${offered.map(([path, title, icon]) => (title === undefined ? html`<h2>${path}</h2>` : html`
          <a href=${to(path, { tenant: forTenant && asked.query.tenant })} aria-current=${path === current[0] ? 'page' : undefined}><${Icon} name=${icon} />${title}
            ${counts[path] > 0 && html`<span class="tag own count num">${counts[path]}</span>`}</a>`))}
        <h2>Help</h2><a href="docs/" target="_blank"><${Icon} name="info" />Manual</a>
      </nav>
      <main id="main" tabindex="-1" class=${status.error && 'outdated'}>
        ${tenantState === 'unknown' ? html`<${Notice} kind="bad" data-test="unknown-tenant">Tenant <b>${name}</b> does not exist. Switch to another tenant, or wait for its first samples.<//>` : html`
          <${View} key=${route.path.join('/')} load=${(route.path[1] && current[4]) || current[3]} me=${me} route=${route}>
            ${forTenant && !status.error && html`<${Disruption} of=${status.data?.disruption} tenant=${name} />`}
            ${tenantState === 'suspended' && html`<${Notice} kind="warn" data-test="suspended">This tenant is suspended: its writes are refused, and its rules are not evaluated.<//>`}
            ${guessed && html`<${Notice} data-test="guessed-tenant">The link names no tenant, so this page queries <b>${me.id}</b>. If the alert is another tenant's, switch to that tenant.<//>`}
          <//>`}
      </main>
    </div>`
}

function Health({ status }) {
  if (status.error) return html`<${Tag} kind="warn" icon="warn">${status.error.status ? 'out of date' : 'no response'}<//>`
  if (!status.data || forTenant) return null
  const problems = status.data.problems?.length || 0, warnings = status.data.warnings?.length || 0
  const [kind, text] = problems ? ['bad', status.data.incident?.outage ? 'outage' : plural(problems, 'problem')] : warnings ? ['warn', plural(warnings, 'warning')] : ['good', 'healthy']
  return html`<a href="#/" data-test="health"><${Tag} kind=${kind} icon=${kind}>${text}<//></a>`
}

/** Button that switches between UTC and local time. */
function Zone() {
  const change = () => {
    showUTC(!isUTC())
    dispatchEvent(new Event('muster-theme')) // redraw the graphs
    dispatchEvent(new Event('hashchange'))
  }
  return html`<button class="plain small nowrap" title="current time zone; switch to ${isUTC() ? 'local time' : 'UTC'}" data-test="zone" onClick=${change}>${zoneName()}</button>`
}

function Theme() {
  const isDark = () => (document.documentElement.dataset.theme || (matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light')) === 'dark'
  const [dark, update] = useState(isDark)
  const change = () => {
    const theme = dark ? 'light' : 'dark'
    document.documentElement.dataset.theme = theme
    localStorage.setItem('muster-theme', theme)
    dispatchEvent(new Event('muster-theme'))
    update(!dark)
  }
  return html`<button class="plain" title=${dark ? 'light' : 'dark'} aria-label=${dark ? 'use the light theme' : 'use the dark theme'} onClick=${change}><${Icon} name=${dark ? 'sun' : 'moon'} /></button>`
}

/** Renders a view, loading its code on first use. */
function View({ load, me, route, children }) {
  const [state, setState] = useState({})
  useEffect(() => { load().then((view) => setState({ view }), (error) => setState({ error })) }, [load])
  if (state.error) return html`<${Notice} kind="bad">This view could not be loaded. <button class="button small" onClick=${() => location.reload()}>Reload the page</button><//>`
  return state.view ? html`<div class="view">${children}<${state.view} me=${me} route=${route} id=${route.path[1]} /></div>` : null
}

/** Asks the node who the user is. A tenant may need no token. */
function identify() {
  if (forTenant) return get('/tenant')
  return hasToken() ? get('/whoami') : Promise.reject(new Problem(401, { error: noToken }))
}

function App() {
  const [me, setMe] = useState(), tenant = useRef()
  const ask = () => identify().then(
    (who) => {
      const visible = `${who.id} ${who.match}`
      tenant.current ??= visible
      if (tenant.current !== visible) return location.reload() // discards the former tenant's responses
      setCovered(who.tenants)
      share(Boolean(hasToken() || who.authenticated || namedTenant), who.id) // another tab's token takes precedence over the default tenant
      setMe({ ...who, can: (role) => roles.indexOf(who.role) >= roles.indexOf(role) })
    },
    (error) => {
      if (error.status === 401 || (error.status === 403 && namedTenant)) share(false)
      setMe({ error })
      if (![400, 401, 403].includes(error.status)) setTimeout(ask, 3000) // the node may be starting
    },
  )
  useEffect(() => {
    const signedOut = (e) => setMe({ error: e.detail })
    addEventListener('muster-signed-out', signedOut)
    addEventListener('muster-signed-in', ask)
    useAddress().finally(() => {
      if (hasToken()) prepareStatus()
      ask()
    })
    return () => {
      removeEventListener('muster-signed-out', signedOut)
      removeEventListener('muster-signed-in', ask)
    }
  }, [])
  if (!me) return null
  return me.error ? html`<${SignIn} error=${me.error} onDone=${ask} />` : html`<${Frame} me=${me} onSwitch=${() => setMe({ error: new Error(noToken) })} />`
}

const roles = ['viewer', 'operator', 'admin']

const theme = localStorage.getItem('muster-theme')
if (theme) document.documentElement.dataset.theme = theme
if (openedByLink) followLink()
render(html`<${App} />`, document.body)
