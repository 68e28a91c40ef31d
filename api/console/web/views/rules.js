// Rules view: lists the rule groups, and shows one group's rules and alerts.

import { html } from '../lib/ui.js'
import { useLive } from '../live.js'
import { withQuery } from '../api.js'
import { errorText, forTenant } from '../audience.js'
import { ago, duration, exact, parseSample, plural, sample, shellWord, selectorOf } from '../format.js'
import { Card, Command, Head, Loaded, None, Search, Switch, Tag } from '../parts.js'
import { TenantChoice } from './tenantchoice.js'
import { setQuery, to } from '../route.js'

const maxGroups = 100, maxAlerts = 50, maxNames = 5

const filters = [
  ['', 'All', () => true],
  ['alerts', 'With alerts', (g) => g.firing + g.pending > 0],
  ['problems', 'With problems', (g) => g.error || g.late || g.delay || g.warning || g.undelivered],
]

const urgency = (g) => (g.error || g.undelivered ? 4 : g.late || g.delay ? 3 : g.firing ? 2 : g.pending ? 1 : 0)
const contains = (name, match) => name.toLowerCase().includes(match.toLowerCase())
const keyOf = (g) => JSON.stringify([g.tenant, g.namespace, g.group])

export function Rules({ route, me }) {
  const { tenant = '', match = '', show = '', open = '' } = route.query
  const groups = useLive(forTenant ? withQuery('/tenant/rule-groups', { tenant }) : withQuery('/rule-groups', { tenant, consistency: 'local' }), 5000)
  return html`
    <${Head} title="Rules and alerts" about=${forTenant ? 'Recording and alerting rules, and their active alerts.' : 'One node evaluates each group. If it fails, another node continues.'}>
      <${Search} label="rule, group or namespace" value=${match} onInput=${(text) => setQuery({ match: text })} />
      <${TenantChoice} value=${tenant} all onChange=${(t) => setQuery({ tenant: t })} /><//>
    <${Loaded} of=${groups}>${({ groups: all }) => (all.length > 0 ? html`<${Groups} all=${all.map((g) => ({ tenant, ...g }))} match=${match.trim()} show=${show} open=${open} />` : html`
      <${Card} name="rule-groups"><${None} icon="rules" title="No rules">${forTenant ? 'An operator can load' : 'Load'} a Prometheus rule file:<//>
        <${Command} text=${`muster rules apply --tenant ${shellWord(tenant || me.id || 'team-a')} rules.yml`} /><//>`)}<//>`
}

function Groups({ all, match, show, open }) {
  const found = all.map((g) => ({ ...g, matching: (g.names || []).filter((name) => match && contains(name, match)) }))
    .filter((g) => g.matching.length > 0 || contains(`${g.namespace}/${g.group}`, match))
  const options = filters.map(([key, name, keep]) => [key, `${name} (${exact(found.filter(keep).length)})`])
  const [, , keep] = filters.find(([key]) => key === show) || filters[0]
  const list = found.filter(keep).sort((a, b) => urgency(b) - urgency(a))
  const about = list.length > maxGroups ? `the first ${maxGroups} of ${exact(list.length)}; search for the others` : 'Problems and alerts first.'
  return html`
    <${Card} title="Groups" about=${about} name="rule-groups" flush tools=${html`<${Switch} label="Show" value=${show} options=${options} onChange=${(v) => setQuery({ show: v })} />`}>
      ${list.length === 0 ? html`<${None} icon="search" title="No such groups" />` : html`
        <ul class="rules">${list.slice(0, maxGroups).map((g) => html`<${Group} key=${keyOf(g)} g=${g} open=${keyOf(g) === open} />`)}</ul>`}<//>`
}

const Group = ({ g, open }) => html`
  <li class="stack" data-test="rule-group">
    <div class="row tight"><b>${g.group}</b><span class="soft">in ${g.namespace}</span>
      ${g.error && html`<${Tag} kind="bad" icon="bad">failing<//>`}
      ${g.late && html`<${Tag} kind="warn" icon="warn">${duration(g.lag_seconds)} late<//>`}
      ${g.firing > 0 && html`<${Tag} kind="bad" icon="rules">${exact(g.firing)} firing<//>`}
      ${g.undelivered && html`<${Tag} kind="bad" icon="bad">not delivered<//>`}
      ${g.pending > 0 && html`<${Tag} kind="warn" icon="running">${exact(g.pending)} pending<//>`}
      <div class="spread" />
      <button class="button small" aria-expanded=${open} data-test="open-group" onClick=${() => setQuery({ open: open ? '' : keyOf(g) })}>${open ? 'Hide' : 'Show'} ${plural(g.rules, 'rule')}</button></div>
    <div class="row tight small soft">${!forTenant && html`<a class="link" href=${to(['tenants', g.tenant])}>${g.tenant}</a>`}
      <span>every ${duration(g.interval_seconds)}${g.owner && ' on ' + g.owner}</span>
      ${g.last_evaluation && html`<span title=${g.last_evaluation}>· evaluated ${ago(g.last_evaluation)}</span>`}</div>
    ${g.matching.length > 0 && html`<span class="small" data-test="matching-rules">contains <code>${g.matching.slice(0, maxNames).join(', ')}</code>${g.matching.length > maxNames && ` and ${exact(g.matching.length - maxNames)} more`}</span>`}
    ${[g.error, g.undelivered].map((text) => text && html`<span class="small error">${text}</span>`)}
    ${[g.delay, g.warning].map((text) => text && html`<span class="small warning">${text}</span>`)}
    ${open && html`<${GroupRules} g=${g} />`}
  </li>`

function GroupRules({ g }) {
  const rules = useLive(withQuery('/rules', { tenant: g.tenant, 'file[]': g.namespace, 'rule_group[]': g.group }), 10000)
  const matching = new Set(g.matching), matchingFirst = (a, b) => matching.has(b.name) - matching.has(a.name)
  return html`<${Loaded} of=${rules}>${({ data }) => data.groups[0]?.rules.toSorted(matchingFirst).map((r) => html`<${Rule} r=${r} tenant=${g.tenant} />`)}<//>`
}

const stateKinds = { firing: 'bad', pending: 'warn', inactive: 'good' }
const labelText = (labels) => Object.entries(labels).filter(([name]) => name !== 'alertname').map(([name, value]) => `${name}=${JSON.stringify(value)}`).join(', ')

function Rule({ r, tenant }) {
  const alerts = (r.alerts || []).map((a) => ({ ...a, text: labelText(a.labels) }))
  alerts.sort((a, b) => a.state.localeCompare(b.state) || a.text.localeCompare(b.text))
  return html`
    <div class="rule stack" data-test="rule">
      <div class="row tight"><b>${r.name}</b><${Tag} kind=${stateKinds[r.state]}>${r.state || 'recording'}<//>
        ${r.duration > 0 && html`<span class="small soft">for ${duration(r.duration)}</span>`}
        <span class="small soft">${labelText(r.labels)}</span><div class="spread" />
        <a class="link small" data-test="rule-graph" href=${to('query', { tenant, expr: r.type === 'recording' ? selectorOf(r.name) : r.query })}>Graph</a></div>
      <code>${r.query}</code>
      ${r.lastError && html`<span class="small error">${errorText(r.lastError, r.lastErrorCauses)}</span>`}
      ${alerts.slice(0, maxAlerts).map((a) => html`<${Alert} key=${a.text} a=${a} />`)}
      ${alerts.length > maxAlerts && html`
        <a class="link small" href=${to('query', { tenant, show: 'table', expr: `ALERTS{alertname=${JSON.stringify(r.name)}}` })}>and ${exact(alerts.length - maxAlerts)} more</a>`}
    </div>`
}

const Alert = ({ a }) => html`
  <div class="alert small" data-test="alert">
    <div class="row tight"><${Tag} kind=${stateKinds[a.state]}>${a.state}<//><code>${a.text}</code>
      <span class="soft" title=${a.activeAt}>value ${sample(parseSample(a.value))} · began ${ago(a.activeAt)}</span></div>
    ${Object.entries(a.annotations).map(([name, text]) => html`<div><span class="soft">${name}:</span> ${text}</div>`)}
  </div>`
