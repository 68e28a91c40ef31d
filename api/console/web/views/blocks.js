// Blocks view: local blocks and their upload status on each node.

import { html } from '../lib/ui.js'
import { useLive, useStatus } from '../live.js'
import { to } from '../route.js'
import { ago, bytes, exact, plural } from '../format.js'
import { Bar, Card, Command, Figure, Head, Loaded, Missing, None, Notice, Tag } from '../parts.js'

const rows = 200

export function Blocks() {
  const blocks = useLive('/blocks', 10000), listed = useStatus().data?.bucket
  return html`
    <${Head} title="Blocks" about="Every few hours a node writes its samples to blocks. If a bucket is configured, it uploads them and keeps a local copy for the retention period." />
    <${Loaded} of=${blocks}>${({ nodes, missing }) => {
      const sum = (field) => nodes.reduce((n, b) => n + (b[field] || 0), 0)
      const oldest = nodes.map((b) => b.oldest_not_uploaded).filter(Boolean).sort()[0]
      const failing = nodes.filter((b) => b.error), bucket = nodes.some((b) => b.bucket)
      return html`
        <${Missing} nodes=${missing} />
        ${failing.map((b) => html`<${Notice} kind="bad"><b>${b.node} has been unable to use the bucket</b> for ${ago(b.failing_since).replace(' ago', '').replace('now', 'a moment')}: ${b.error}. No data is lost: the blocks stay on its disk.<//>`)}
        ${!bucket && html`<${Notice}><div class="stack"><span>No bucket is configured, so samples are kept only on the nodes, for each tenant's retention period.</span><span class="small soft">To upload them, add this to /etc/muster/muster.env and restart the nodes one at a time:</span><${Command} text="MUSTER_OBJSTORE_CONFIG_FILE=/etc/muster/objstore.yml" on="every node" /></div><//>`}
        <section class="kpis">
          <${Figure} name="local blocks" value=${exact(sum('local_blocks'))} note=${bytes(sum('local_bytes'))} />
          ${bucket && html`
            <${Figure} name="uploaded" value=${exact(sum('uploaded_blocks'))} note=${bytes(sum('uploaded_bytes'))} />
            <${Figure} name="awaiting upload" value=${exact(sum('not_uploaded'))} note=${oldest ? 'oldest: ' + ago(oldest).replace(' ago', '') : 'none'} />`}
        </section>
        ${listed && html`<${Catalogue} of=${listed} />`}
        <section class="card">${nodes.length === 0 ? html`<${None} title="No node responded" />` : html`<div class="scroll"><table class="folds">
          <thead><tr><th>Node</th><th class="num">On disk</th><th class="num">Uploaded</th><th class="num">Pending</th><th class="num">Last upload</th></tr></thead>
          <tbody>${[...nodes].sort((a, b) => b.not_uploaded - a.not_uploaded).slice(0, rows).map((b) => html`<${Row} key=${b.node} b=${b} most=${Math.max(1, ...nodes.map((n) => n.local_bytes))} />`)}</tbody>
        </table></div>`}</section>`
    }}<//>`
}

const Catalogue = ({ of }) => html`
  <section class="kpis">
    <${Figure} name="in the bucket" value=${exact(of.blocks)} note=${bytes(of.bytes) + '; see each tenant'} href=${to('tenants', { sort: 'bucket' })} />
    <${Figure} name="age of the catalogue" value=${exact(Math.floor(of.catalogue_age_seconds / 60))} unit="min" note="listed every 15 minutes" />
    <${Figure} name="unreadable blocks" value=${of.unserved_blocks == null ? '–' : exact(of.unserved_blocks)}
      note=${of.unread ? 'the setting history is off' : of.unserved_blocks == null ? 'no Store Gateway was checked' : of.unserved_blocks ? 'queries of their times are incomplete' : 'of the blocks that queries need'} />
    ${of.cache_limit_bytes && html`<${Figure} name="cached on the nodes" value=${bytes(of.cache_bytes ?? 0)} note=${'of ' + bytes(of.cache_limit_bytes)} />`}
    ${of.compaction && html`<${Figure} name="pending compactions" value=${exact(of.compaction.pending_jobs)}
      note=${of.compaction.pending_jobs ? `the oldest for ${exact(Math.floor(of.compaction.lag_seconds / 60))} min` : 'the bucket is compacted'} />`}
  </section>`

const Row = ({ b, most }) => html`
  <tr class="to">
    <td><div class="row tight"><b>${b.node}</b>${b.error ? html`<${Tag} kind="bad" icon="bad">bucket failing<//>` : !b.bucket ? html`<${Tag}>no bucket<//>` : ''}</div></td>
    <td data-name="On disk" class="num">${plural(b.local_blocks, 'block')}, ${bytes(b.local_bytes)}<${Bar} part=${b.local_bytes / most} warn=${9} bad=${9} /></td>
    <td data-name="Uploaded" class="num">${b.bucket ? `${plural(b.uploaded_blocks, 'block')}, ${bytes(b.uploaded_bytes)}` : '–'}</td>
    <td data-name="Pending" class="num">${b.not_uploaded ? html`${plural(b.not_uploaded, 'block')}<div class="small soft">oldest: ${ago(b.oldest_not_uploaded).replace(' ago', '')}</div>` : 'none'}</td>
    <td data-name="Last upload" class="num">${b.last_upload ? ago(b.last_upload) : b.bucket ? 'none yet' : '–'}</td>
  </tr>`
