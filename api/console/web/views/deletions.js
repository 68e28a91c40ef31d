// Deletions of series and their progress, for the views of one tenant and of all tenants.

import { html, useState } from '../lib/ui.js'
import { useLive } from '../live.js'
import { ago, shellWord } from '../format.js'
import { Card, Change, Command, Loaded, Tag } from '../parts.js'
import { to } from '../route.js'

/** The steps of a deletion. Each state completes one more step. */
const states = ['pending', 'erasing', 'erased_on_nodes', 'erased'], steps = ['hidden', 'final', 'erased on the nodes', 'erased in the bucket']

const tenantPath = (id) => '/tenants/' + encodeURIComponent(id)
const command = (verb, d) => `muster series ${verb} --tenant ${shellWord(d.tenant)} ${d.id}`

/** Lists the deletions of a tenant, or of all tenants. It renders nothing if there are none. */
export function Deletions({ tenant, me }) {
  const list = useLive((tenant ? tenantPath(tenant) : '') + '/series-deletions?consistency=local', 10000), [undoing, setUndoing] = useState()
  if (!list.data?.deletions.length) return null
  return html`
    <${Card} title="Deleted series" about=${list.data.next && 'of the first tenants; muster series deletions lists all'} flush name="deletions">
      <${Loaded} of=${list}>${({ deletions }) => html`<ul class="refusals">${deletions.map((d) => html`
        <li key=${d.id}>
          <div class="row tight"><b>Deletion ${d.id}</b>${!tenant && html`<a class="link" href=${to(['tenants', d.tenant])}>${d.tenant}</a>`}
            <span class="soft small">${ago(d.created)} by ${d.created_by}</span><div class="spread" />
            ${d.state === 'pending' && !d.series_retention && me.can('operator') && html`<button class="button small" onClick=${() => setUndoing(d)} data-test="undo">Undo</button>`}</div>
          ${d.selectors.map((s) => html`<code class="small">${s}</code>`)}
          <span class="small soft">from ${d.start || 'the oldest sample'} to ${d.end}</span>
          <${Progress} d=${d} />
        </li>`)}</ul>`}<//>
      ${undoing && html`
        <${Change} title=${'Undo deletion ' + undoing.id} verb="Undo" change=${{ method: 'POST', path: `${tenantPath(undoing.tenant)}/series-deletions/${undoing.id}/undo` }}
          command=${command('undelete', undoing)} onClose=${() => { setUndoing(undefined); list.refresh() }}><p class="soft">Queries will return its samples again, unless another deletion hides them.</p><//>`}
    <//>`
}

function Progress({ d }) {
  const done = states.indexOf(d.state)
  const shown = steps.slice(0, d.erased_in_bucket || d.state === 'erased_on_nodes' ? 4 : 3) // a cluster may have no bucket
  return html`
    <div class="row tight">${shown.map((step, i) => i <= done ? html`<${Tag} kind="good" icon="good">${step}<//>` : html`<${Tag}>not yet ${step}<//>`)}</div>
    ${d.series_retention && html`<p>It is a step of series_retention, which keeps these series for ${d.series_retention}.</p>`}
    ${d.state === 'pending' && html`<p>It can be undone until ${d.final}.</p>`}
    ${d.state === 'erasing' && html`<p>The nodes are erasing the samples.</p>`}
    ${d.waits_for?.map((text) => html`<span class="small soft">${text}</span>`)}
    ${d.state === 'erased_on_nodes' && !d.waits_for && html`<${Command} on="a machine with room for two blocks" text=${`muster bucket erase --tenant ${shellWord(d.tenant)} --objstore.config-file /etc/muster/objstore.yml`} />`}
    ${d.state === 'erased' && html`<p>The record still hides late samples in its time range. To remove it:</p><${Command} text=${command('forget', d)} />`}`
}
