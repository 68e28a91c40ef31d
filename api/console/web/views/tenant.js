// Tenant view: one tenant's usage and refused writes in the last hour, and its configuration.

import { html, useState } from '../lib/ui.js'
import { useLive, useStatus } from '../live.js'
import { request, withQuery } from '../api.js'
import { ago, bytes, count, exact, percent, plural, shellWord } from '../format.js'
import { Bar, Card, Change, Command, Dialog, Disruption, Failure, Figure, Head, Icon, Loaded, Missing, None, Tag } from '../parts.js'
import { Graph } from '../graph.js'
import { isSize, parseLimit } from '../limit.js'
import { setQuery, to } from '../route.js'
import { TenantChoice } from './tenantchoice.js'
import { Deletions } from './deletions.js'
import { inBucket, words } from './tenants.js'

export function Tenant({ id, me }) {
  const path = '/tenants/' + encodeURIComponent(id)
  const usage = useLive(path + '/usage', 10000), settings = useLive(path + '?consistency=local&effective_defaults=true', 30000)
  const route = useLive(path + '/ring?consistency=local', 5000)
  return html`
    <${Head} title=${id} about=${html`<a class="link" href=${to('tenants')}>all tenants</a>`}>
      <a class="button" href=${to('cardinality', { tenant: id })}><${Icon} name="cardinality" size=${14} />Cardinality</a>
      <a class="button" href=${to('metrics', { tenant: id })}><${Icon} name="blocks" size=${14} />Metrics</a>
      <a class="button" href=${to('query', { tenant: id })}><${Icon} name="query" size=${14} />Query</a>
      <a class="button" href=${to('senders', { tenant: id })}><${Icon} name="senders" size=${14} />Send</a><//>
    ${!route.error && html`<${Disruption} of=${route.data?.disruption} tenant=${id} />`}
    <${Loaded} of=${usage}>${(t) => html`
      <${Missing} nodes=${t.missing} />
      <section class="kpis" aria-label="now">
        <${Writes} t=${t} />
        <${Figure} name="on disk" value=${bytes(t.disk_bytes)} note=${bytes(t.memory_bytes) + ' in memory'} />
        <${Figure} name="in the bucket" value=${bytes(t.bucket_bytes)} note=${inBucket(t)} />
      </section>
      <${Hour} of=${t.history} />
      <div class="grid even"><${Limits} t=${t} of=${settings} me=${me} /><${Settings} of=${settings} id=${id} /></div>`}<//>
    <${Deletions} tenant=${id} me=${me} />
    <${Placement} route=${route} />
    <${Refusals} path=${path} />
    <div class="grid"><${TryRelabel} path=${path} of=${settings} id=${id} /><${Tokens} path=${path} id=${id} me=${me} /></div>`
}

/** The page that a tenant sees of itself. */
export function OwnTenant({ route }) {
  const { tenant } = route.query
  const usage = useLive(withQuery('/tenant/usage', { tenant }), 10000), status = useStatus(tenant)
  return html`
    <${Head} title="Usage and limits" about="What this tenant has written in the last hour."><${TenantChoice} value=${tenant} onChange=${(t) => setQuery({ tenant: t })} /><//>
    <${Loaded} of=${usage}>${(t) => html`
      <${Missing} partial=${t.partial} />
      <section class="kpis" aria-label="now" data-test="usage">
        <${Writes} t=${t} />
        <${Figure} name="refused requests" value=${count(t.refused_requests)} note="in the last hour" />
      </section>
      <${Hour} of=${t.history} />`}<//>
    <div class="grid">
      <${Card} title="Limits" about="An operator can change them." name="limits"><div class="stack">
        ${usage.data && html`<${LimitUse} t=${usage.data} />`}
        <${Loaded} of=${status}>${({ limits = {} }) => html`
          <dl class="pairs">${Object.entries(limits).map(([name, value]) => html`<dt>${words(name)}</dt><dd class="num">${limitText(name, value)}</dd>`)}</dl>`}<//>
      </div><//>
      <${Refusals} path="/tenant" tenant=${tenant} />
    </div>`
}

const Writes = ({ t }) => html`
  <${Figure} name="samples per second" value=${count(t.samples_per_second)} note="the last minute" />
  <${Figure} name="active series" value=${count(t.series)} note=${count(t.new_series) + ' new in the last hour'} />
  <${Figure} name="refused samples" value=${count(t.refused)} note="in the last hour" />`

const LimitUse = ({ t }) => t.limits.length > 0 && html`<ul class="ranks">${t.limits.map((l) => html`
  <li><div class="of"><span>${words(l.limit)}${l.metric && html` <code class="small">${l.metric}</code>`}</span><span class="num"><b>${percent(l.used / l.of)}</b> <span class="soft">${count(l.used)} of ${count(l.of)}</span></span></div><${Bar} part=${l.used / l.of} /></li>`)}</ul>`

function Hour({ of }) {
  if (!of) return null
  const times = of.samples_per_second.map((_, i, all) => of.end_ms / 1000 - (all.length - 1 - i) * of.step_seconds)
  const graph = (title, values, more) => html`<${Card} title=${title}><${Graph} times=${times} lines=${[{ name: title, values, ...more }]} height=${170} /><//>`
  return html`<div class="grid narrow">
    ${graph('Samples per second', of.samples_per_second)}
    ${graph('Active series', of.series, { of: '--c2' })}
    ${of.refused.some((n) => n > 0) && graph('Refused samples per minute', of.refused, { of: '--c5' })}</div>`
}

/** Returns the name and value of each limit. The API reports a limit either as the tenant's own or as a default. */
const effectiveLimits = (tenant) => Object.entries({ ...tenant.effective_defaults?.limits, ...tenant.limits }).sort(([a], [b]) => a < b ? -1 : 1)

const zeroLimits = { burst_samples: 'one minute of the rate', exemplars: exact(1048576) }
const limitText = (name, value) => (value ? exact(value) : zeroLimits[name] || 'no limit')

/** Shows the tenant's effective limits and its usage of them. */
function Limits({ t, of, me }) {
  const [editing, setEditing] = useState(false)
  return html`
    <${Card} title="Limits" name="limits" tools=${of.data && me.can('operator') && html`<button class="button small" onClick=${() => setEditing(true)} data-test="change-limits">Change</button>`}>
      <div class="stack">
        <${LimitUse} t=${t} />
        <${Loaded} of=${of}>${(tenant) => html`
          <dl class="pairs">${effectiveLimits(tenant).map(([name, value]) => html`
            <dt>${words(name)}</dt><dd class="num">${limitText(name, value)}${tenant.limits?.[name] == null && html` <small class="faint">default</small>`}</dd>`)}</dl>`}<//>
      </div>
      ${editing && html`<${ChangeLimits} tenant=${of.data} onClose=${() => { setEditing(false); of.refresh() }} />`}
    <//>`
}

/** A dialog that edits the limits and then previews the change. */
function ChangeLimits({ tenant: current, onClose }) {
  const [tenant] = useState(current) // the version must belong to the edited limits
  const [typed, setTyped] = useState({}), [ready, setReady] = useState(false)
  const path = '/tenants/' + encodeURIComponent(tenant.id), before = Object.fromEntries(effectiveLimits(tenant)), names = Object.keys(before)
  const textOf = (name) => typed[name] ?? String(tenant.limits?.[name] ?? '')
  const isDefault = (name) => ['', 'default'].includes(textOf(name).trim())
  const limits = Object.fromEntries(names.filter((name) => !isDefault(name)).map((name) => [name, name in typed ? parseLimit(name, typed[name]) : tenant.limits[name]]))
  if (ready) {
    const { ring, version, created, created_by, changed, changed_by, fsync_since, effective_defaults, ...spec } = tenant
    const edited = names.filter((name) => limits[name] !== tenant.limits?.[name])
    const flags = edited.map((name) => ` --${name.replaceAll('_', '-')} ${limits[name] ?? 'default'}`).join('')
    return html`
      <${Change} title=${'Change the limits of ' + tenant.id} verb="Apply" change=${{ method: 'PUT', path, body: { ...spec, limits }, ifVersion: version }}
        command=${flags && `muster tenant set ${shellWord(tenant.id)}${flags}`} onClose=${onClose}>
        <dl class="pairs" data-test="changed-limits">${edited.map((name) => html`
          <dt>${words(name)}</dt><dd class="num">from ${limitText(name, before[name])} to <b>${isDefault(name) ? 'the default' : limitText(name, limits[name])}</b></dd>`)}</dl>
        <p class="soft">${edited.length > 0 ? 'The limits apply cluster-wide, starting with the next request.' : 'No limit changes.'}</p><//>`
  }
  const problemOf = (name) => (isDefault(name) || limits[name] !== undefined ? '' : `Enter a whole number, such as ${isSize(name) ? '4096 or 32MiB' : '5000, 50k or 1.5M'}.`)
  const preview = (e) => setReady(e.currentTarget.form.reportValidity())
  // The fields are text inputs, because a number input drops keys such as k, and keeps the remaining digits.
  return html`
    <${Dialog} title=${'Limits of ' + tenant.id} onClose=${onClose}>
      <p class="soft">0 means no limit. Leave a field empty to use the default.</p>
      <div class="fields">${names.map((name) => html`
        <label class="field"><span>${words(name)}</span>
          <input autocomplete="off" spellcheck=${false} placeholder=${tenant.effective_defaults?.limits?.[name] ?? 'default'} value=${textOf(name)} data-test=${name}
            ref=${(input) => input?.setCustomValidity(problemOf(name))} onInput=${({ target: { value } }) => setTyped((all) => ({ ...all, [name]: value }))} /></label>`)}</div>
      <footer><button type="button" class="button" onClick=${onClose}>Close</button><button type="button" class="button main" onClick=${preview} data-test="next">Next</button></footer>
    <//>`
}

/** Formats a retention. Minutes are spelled out, because 6m is easily read as six months. */
const retention = (text) => text === '0s' ? 'forever' : /^\d+m$/.test(text) ? plural(parseInt(text), 'minute') : text

function Settings({ of, id }) {
  return html`
    <${Card} title="Settings" name="settings"><${Loaded} of=${of}>${(t) => {
      const row = (label, field, format = (v) => v) => {
        const read = (object) => field.split('.').reduce((inner, name) => inner?.[name], object)
        const value = read(t) ?? read(t.effective_defaults)
        return html`<dt>${label}</dt><dd>${value == null ? 'none' : format(value)}${read(t) == null && html` <small class="faint">default</small>`}</dd>`
      }
      return html`
        <div class="stack"><dl class="pairs">
          <dt>ring</dt><dd><a class="link" href=${to('slots', { ring: t.ring })}>${t.ring || 'none'}</a></dd>
          ${row('shards', 'shards')}
          <dt>state</dt><dd>${t.state}</dd>
          ${row('local retention', 'retention', retention)}
          ${row('bucket retention', 'bucket_retention', retention)}
          ${t.series_retention && html`<dt>series retention</dt><dd>${t.series_retention.map((r) => html`<div>${r.keep}: ${r.match ? html`<code class="small">${r.match}</code>` : 'all other series'}</div>`)}</dd>`}
          ${row('series per metric', 'series_per_metric', (p) => [['default', p.default], ...Object.entries(p.metrics || {})].map(([name, n]) => `${name}: ${n ? exact(n) : 'no limit'}`).join(', '))}
          ${row('out-of-order window', 'out_of_order_window')}
          ${row('durability', 'durability', (d) => d !== 'fsync' ? d : t.fsync_since ? `fsync since ${t.fsync_since}` : 'fsync, waiting for all members')}
          ${row('identical senders', 'ha', (ha) => ha.enabled ? 'deduplicated' : 'not deduplicated')}
          ${row('promoted OTLP attributes', 'otlp.promote_resource_attributes', (names) => names.join(', ') || 'none')}
          ${row('OTLP scopes', 'otlp.promote_scope_metadata', (on) => on ? 'promoted' : 'not promoted')}
          ${row('relabel rules', 'relabel', (rules) => rules.length || 'none')}
          ${row('rules also read', 'rules.also', (ids) => ids.includes('*') ? 'all tenants' : ids.join(', '))}
        </dl><${Command} text=${'muster tenant show ' + shellWord(id)} /></div>`
    }}<//><//>`
}

/** Parses relabel rules. An error names the usual faults of text copied from a web page. */
function parseRules(text) {
  try {
    return JSON.parse(text)
  } catch (error) {
    if (/^\s*(```|~~~)/m.test(text)) throw new Error('The rules have a Markdown code fence: remove the fences and any text outside them.')
    if (/[\u00a0\u2007\u202f]/.test(text)) throw new Error('The rules have a non-breaking space: replace it with an ordinary space.')
    throw error
  }
}

/** The number of a tenant's earlier routes that its page lists. */
const shownRoutes = 5

const Tolerance = ({ nodes }) => nodes < 0 ? html`<${Tag} kind="bad" icon="bad">are failing<//>` : nodes === 0 ? 'tolerate no node failure' : 'tolerate ' + plural(nodes, 'node failure')

/** Shows the tenant's shards and nodes, the node failures that it tolerates, and its latest earlier routes. */
function Placement({ route }) {
  return html`
    <${Card} title="Shards and nodes" name="placement"><${Loaded} of=${route}>${({ placement: p, past, disruption }) => html`
      <dl class="pairs">
        <dt>shards</dt><dd>${exact(p.shards)} of ${plural(p.slots, 'slot')}${p.deferred_shards && `; changes to ${p.deferred_shards} once those slots have a quorum`}</dd>
        <dt>nodes</dt><dd>${p.nodes.join(', ') || 'none'}</dd>
        <dt>writes</dt><dd><${Tolerance} nodes=${p.write_failure_tolerance} /></dd>
        <dt>queries</dt><dd><${Tolerance} nodes=${disruption?.queries_fail ? -1 : p.query_failure_tolerance} /></dd>
        ${past.slice(-shownRoutes).reverse().map((r) => html`
          <dt>until ${ago(r.to)}</dt><dd>${r.ring ? `${plural(r.shards, 'shard')} of ring ${r.ring}` : 'no ring'}${!r.closed && html` <small class="faint">not closed yet</small>`}</dd>`)}
      </dl>`}<//><//>`
}

function Refusals({ path, tenant }) {
  const refusals = useLive(withQuery(path + '/refusals', { tenant }), 10000)
  return html`
    <${Card} title="Recent refusals" flush name="refusals"><${Loaded} of=${refusals}>${({ refusals: all, missing, partial }) => html`<${Missing} nodes=${missing} partial=${partial} />${all.length === 0 ? html`<${None} title="Nothing was refused">Only the sender's log shows writes that failed with an unknown token, during an outage or before a restart.<//>` : html`
      <ul class="refusals">${all.map((r) => html`
        <li><div class="row tight"><${Tag} kind="bad" icon="bad">${r.reason}<//><b class="num">${r.samples ? plural(r.samples, 'sample') : 'entire requests'}</b><span class="soft small">${ago(r.time)}${r.from && ' from ' + r.from}</span></div>
          ${r.detail && html`<p>${r.detail}</p>`}${r.series && html`<code class="small soft">${r.series}</code>`}</li>`)}</ul>`}`}<//><//>`
}

/** Tests the tenant's relabel rules, or edited rules, on example series. */
function TryRelabel({ path, of, id }) {
  const [series, setSeries] = useState('up{job="node", instance="10.0.0.1:9100"}'), [rules, setRules] = useState(), [state, setState] = useState({})
  const text = rules ?? (of.data?.relabel ? JSON.stringify(of.data.relabel, null, 1) : '')
  const attempt = async (e) => {
    e.preventDefault()
    try {
      const [answer] = await request(path + '/relabel', { method: 'POST', body: { ...(rules?.trim() && { rules: parseRules(rules) }), series: series.split('\n').filter((s) => s.trim()) } })
      setState({ results: answer.results })
    } catch (error) { setState({ error }) }
  }
  return html`
    <${Card} title="Try relabel rules" about="changes nothing"><form class="stack" onSubmit=${attempt}>
      <label class="field"><span>Series, one per line</span><textarea rows="2" class="mono" spellcheck=${false} value=${series} onInput=${(e) => setSeries(e.target.value)} /></label>
      <label class="field"><span>Rules</span><textarea placeholder="default rules from the settings" rows="5" class="mono" spellcheck=${false} value=${text} onInput=${(e) => setRules(e.target.value)} /></label>
      <div class="row"><button class="button" data-test="relabel">Try</button><span class="small soft">rules such as ${'{"source_labels":["job"],"regex":"test","action":"drop"}'}</span></div>
      ${state.error && html`<${Failure} of=${state.error} />`}
      ${state.results?.map((r) => html`<div class="command"><code>${r.dropped ? html`<s>${r.series}</s>` : r.result}</code>${r.dropped && html`<${Tag} kind="warn" icon="close">dropped by rule ${r.rule}<//>`}</div>`)}
      ${rules !== undefined && state.results && html`<div class="small soft">Save the rules as rules.json, then:</div><${Command} text=${`muster tenant set ${shellWord(id)} --relabel rules.json`} />`}
    </form><//>`
}

const accessTexts = { read: 'read-only', write: 'write-only', rules: 'reads and changes rules' }

/** Shows a token that covers the tenant, and the command that replaces it if it expires. */
function Token({ of: t, id }) {
  const facts = [
    accessTexts[t.access] ?? 'reads and writes',
    t.tenant && t.tenant !== id && 'belongs to ' + t.tenant,
    t.also && 'also for ' + (t.also.length > 3 ? plural(t.also.length, 'tenant') : t.also.join(', ')),
    ...Object.entries(t.labels ?? {}).map(([name, value]) => `label ${name}=${value}`),
    t.match && 'match ' + t.match,
    t.created && 'created ' + ago(t.created) + (t.created_by ? ' by ' + t.created_by : ''),
    t.expired ? 'expired' : t.expires ? 'expires ' + t.expires.slice(0, 10) : 'never expires',
    t.replaced_by && 'replaced by ' + t.replaced_by,
    t.last_write && 'last write ' + ago(t.last_write),
    t.last_read && 'last read ' + ago(t.last_read),
    !t.last_used && 'no recorded use',
  ]
  return html`
    <li><div class="stack">
      <div class="row tight"><span class="mono">${t.id}</span>${t.name && html`<b>${t.name}</b>`}${t.expires_soon && html`<${Tag} kind="warn" icon="warn">expires soon<//>`}</div>
      <span class="small soft">${facts.filter(Boolean).join(', ')}</span>
      ${t.expires_soon && !t.replaced_by && html`<${Command} text=${`muster tenant token rotate ${shellWord(t.tenant)} ${shellWord(t.id)} > new.token`} />`}
    </div></li>`
}

function Tokens({ path, id, me }) {
  const tokens = useLive(me.can('viewer') && path + '/tokens', 30000)
  return html`
    <${Card} title="Tokens" about="credentials for its senders and readers" name="tokens"><${Loaded} of=${tokens}>${({ tokens: own, covering = [], missing }) => html`
      <div class="stack">${own.length + covering.length === 0 ? html`<p class="soft">This tenant has no tokens.</p>` : html`<ul class="latest">${[...own, ...covering].map((t) => html`<${Token} of=${t} id=${id} />`)}</ul>`}
        ${missing && html`<p class="small soft">Recent uses on ${missing.join(', ')} are unknown.</p>`}
        <${Command} text=${`muster tenant token create ${shellWord(id)} > ${shellWord(id)}.token`} />
        <${Command} text=${`muster tenant token create ${shellWord(id)} --access read > ${shellWord(id + '-read.token')}`} /></div>`}<//><//>`
}
