// Senders view: example sender configurations and the current senders.

import { html } from '../lib/ui.js'
import { useLive } from '../live.js'
import { withQuery } from '../api.js'
import { ago, count, exact, shellWord } from '../format.js'
import { Bar, Card, Command, CopyButton, Head, Loaded, Missing, None, Switch, Tag } from '../parts.js'
import { TenantChoice } from './tenantchoice.js'
import { setQuery, to } from '../route.js'

export function Senders({ route }) {
  const { tenant = '', with: kind = 'prometheus' } = route.query
  const senders = useLive(withQuery('/senders', { tenant, limit: 100 }), 5000)
  return html`
    <${Head} title="Senders" about="Any node accepts samples for any tenant."><${TenantChoice} value=${tenant} all onChange=${(t) => setQuery({ tenant: t })} /><//>
    <${HowTo} tenant=${tenant || 'team-a'} example=${!tenant} kind=${kind} />
    <${Loaded} of=${senders}>${({ senders: all, total, missing, sender_groups: groups, sender_groups_total: groupsTotal }) => html`
      <${Missing} nodes=${missing} />
      <${Card} title="Senders in the last hour" about=${total > all.length ? `the ${all.length} busiest of ${exact(total)}` : ''} flush name="senders">
        ${all.length === 0 ? html`<${None} icon="senders" title="No senders">No samples were received in the last hour.<//>` : html`<div class="scroll"><table class="folds">
          <thead><tr><th>Sender</th><th>Tenant</th><th class="num">Samples per second</th><th class="num">Refused</th><th>Protocol</th><th>To</th><th class="num">Last seen</th></tr></thead>
          <tbody>${all.map((s) => html`<${Row} key=${[s.tenant, s.from, s.client].join('\n')} s=${s} most=${all[0].samples_per_second || 1} />`)}</tbody></table></div>`}
      <//>
      ${groups && html`<${Groups} groups=${groups} total=${groupsTotal} />`}`}<//>`
}

/** Lists the preferred sender of each group of identical senders. */
const Groups = ({ groups, total }) => html`
  <${Card} title="Groups of identical senders" about=${total > groups.length ? `the ${groups.length} most recently chosen of ${exact(total)}` : 'standbys fill the gaps of the preferred sender'} flush name="groups">
    <div class="scroll"><table class="folds">
      <thead><tr><th>Group</th><th>Tenant</th><th>Preferred</th><th>Reason</th><th class="num">Chosen</th></tr></thead>
      <tbody>${groups.map((g) => html`
        <tr class="to" key=${g.tenant + '\n' + g.group}><td><b>${g.group}</b></td>
          <td data-name="Tenant"><a class="link" href=${to(['tenants', g.tenant])}>${g.tenant}</a></td>
          <td data-name="Preferred">${g.preferred}</td>
          <td data-name="Reason">${g.why}</td>
          <td data-name="Chosen" class="num nowrap" title=${g.since}>${ago(g.since)}</td></tr>`)}</tbody></table></div>
  <//>`

const Row = ({ s, most }) => html`
  <tr class="to"><td><b>${s.client || 'unknown client'}</b><div class="small soft">${s.from}</div></td>
    <td data-name="Tenant"><a class="link" href=${to(['tenants', s.tenant])}>${s.tenant}</a></td>
    <td data-name="Samples per second" class="num">${count(s.samples_per_second)}<${Bar} part=${s.samples_per_second / most} warn=${9} bad=${9} /></td>
    <td data-name="Refused" class="num">${s.refused > 0 ? html`<a href=${to(['tenants', s.tenant])}><${Tag} kind="bad" icon="bad">${count(s.refused)}<//></a>` : '0'}</td>
    <td data-name="Protocol">${s.protocol}</td>
    <td data-name="To">${s.nodes.slice(0, 3).join(', ')}${s.nodes.length > 3 ? ` and ${s.nodes.length - 3} more` : ''}</td>
    <td data-name="Last seen" class="num nowrap">${ago(s.last)}</td></tr>`

const kinds = [['prometheus', 'Prometheus'], ['otlp', 'OpenTelemetry collector'], ['vmagent', 'vmagent'], ['alloy', 'Grafana Alloy']]

/** Shows a sender configuration to copy. */
function HowTo({ tenant, example, kind }) {
  const members = useLive('/cluster/members?consistency=local', 60000), settings = useLive('/settings?consistency=local', 60000)
  return html`
    <${Card} title=${'Send as ' + tenant} tools=${html`<${Switch} label="program" value=${kind} options=${kinds} onChange=${(v) => setQuery({ with: v })} />`}>
      <${Loaded} of=${members}>${({ members: nodes }) => {
        const byToken = settings.data?.tenant_auth !== 'header'
        const node = nodes.find((n) => n.remote_write_url)
        const plain = !byToken && node?.tls_server_name // without a token, only a trusted address counts
        const url = plain ? `http://${node.write_address}/api/v1/receive` : node?.remote_write_url || 'https://NODE:19291/api/v1/receive'
        const serverName = byToken && node?.tls_server_name
        const text = snippets[kind]?.(url, tenant, byToken, serverName) || ''
        return html`<div class="stack">
          ${byToken && html`<${Command} text=${`${example ? `muster tenant create ${tenant} --if-not-exists && ` : ''}muster tenant token create ${shellWord(tenant)} > ${shellWord(tenant)}.token`} />`}
          ${serverName && html`<${Command} text="muster cert ca > muster-ca.pem" />`}
          <div class="snippet" data-test="snippet"><pre class="block">${text}</pre><${CopyButton} text=${text} label="copy the configuration" /></div>
          <p class="small soft">${text.includes('MUSTER_TOKEN') && 'Set MUSTER_TOKEN to the token in the environment of the sender. '}Send to a load balancer in front of the nodes, or to a single node.${!byToken && ' A sender outside trusted_networks needs TLS and a token.'}</p></div>`
      }}<//>
    <//>`
}

const quoted = (text) => JSON.stringify(text)

const snippets = {
  prometheus: (url, tenant, byToken, serverName) => `remote_write:
  - url: ${url}
    # protobuf_message: io.prometheus.write.v2.Request  # remote write 2.0, for Prometheus 3
    ${byToken ? `authorization: {credentials_file: ${quoted(tenant + '.token')}}` : `headers: {THANOS-TENANT: ${quoted(tenant)}}`}${serverName ? `
    tls_config: {ca_file: muster-ca.pem, server_name: ${serverName}}` : ''}
    send_exemplars: true
    send_native_histograms: true`,
  otlp: (url, tenant, byToken, serverName) => `exporters:
  otlp_http:
    metrics_endpoint: ${url.replace(/receive$/, 'otlp/v1/metrics')}
    headers: ${byToken ? '{Authorization: "Bearer ${env:MUSTER_TOKEN}"}' : `{THANOS-TENANT: ${quoted(tenant)}}`}${serverName ? `
    tls: {ca_file: muster-ca.pem, server_name_override: ${serverName}}` : ''}
    retry_on_failure: {max_elapsed_time: 0}`,
  vmagent: (url, tenant, byToken, serverName) => `vmagent -promscrape.config=prometheus.yml \\
  -remoteWrite.url=${url} \\${serverName ? `
  -remoteWrite.tlsCAFile=muster-ca.pem -remoteWrite.tlsServerName=${serverName} \\` : ''}
  ${byToken ? `-remoteWrite.bearerTokenFile=${shellWord(tenant + '.token')}` : `-remoteWrite.headers=${shellWord('THANOS-TENANT: ' + tenant)}`}`,
  alloy: (url, tenant, byToken, serverName) => `prometheus.remote_write "muster" {
  endpoint {
    url = "${url}"
    ${byToken ? 'bearer_token = sys.env("MUSTER_TOKEN")' : `headers = { "THANOS-TENANT" = ${quoted(tenant)} }`}${serverName ? `
    tls_config {
      ca_file = "muster-ca.pem"
      server_name = "${serverName}"
    }` : ''}
  }
}`,
}
