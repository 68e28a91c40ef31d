// Tenants view: sample rates, growth and refused samples by tenant.

import { html, useRef } from '../lib/ui.js'
import { useLive } from '../live.js'
import { withQuery } from '../api.js'
import { bytes, count, exact, percent, plural } from '../format.js'
import { Bar, Figure, Head, Loaded, Missing, None, Search, Sortable, Tag } from '../parts.js'
import { setQuery, to } from '../route.js'
import { Deletions } from './deletions.js'

const page = 50
// The highest offset that the API accepts, unless sorting by ID.
const maxOffset = 1000

export function Tenants({ route, me }) {
  const { match = '', sort = 'samples_per_second', offset = 0 } = route.query
  const usage = useLive(withQuery('/usage', { sort, match, offset: +offset || '', limit: page }), 10000)
  const old = useRef() // previous page, shown until the next one has loaded
  if (usage.data) old.current = usage.data
  const choose = (by) => setQuery({ sort: by, offset: '' })
  return html`
    <${Head} title="Tenants" about="Sample rates cover the last minute. Refused samples and new series cover the last hour."><${Search} label="tenant name" value=${match} onInput=${(v) => setQuery({ match: v, offset: '' })} /><//>
    <${Loaded} of=${{ ...usage, data: usage.data ?? (usage.error ? undefined : old.current) }}>${({ tenants, total, sum, missing }) => html`
      <${Missing} nodes=${missing} />
      <section class="kpis" aria-label="all tenants">
        <${Figure} name="samples per second" value=${count(sum.samples_per_second)} note="across all tenants" />
        <${Figure} name="active series" value=${count(sum.series)} note=${count(sum.new_series) + ' new in the last hour'} />
        <${Figure} name="refused samples" value=${count(sum.refused)} note="in the last hour" />
        <${Figure} name="on disk" value=${bytes(sum.disk_bytes)} note=${bytes(sum.memory_bytes) + ' in memory'} />
        <${Figure} name="in the bucket" value=${bytes(sum.bucket_bytes)} note=${inBucket(sum)} />
      </section>
      <section class="card"><div class="scroll"><table class="folds">
        <thead><tr>
          <${Sortable} by="id" now=${sort} onSort=${choose}>Tenant<//>
          <${Sortable} by="samples_per_second" now=${sort} onSort=${choose} class="num">Samples per second<//>
          <${Sortable} by="series" now=${sort} onSort=${choose} class="num">Series<//>
          <${Sortable} by="new_series" now=${sort} onSort=${choose} class="num">New (1h)<//>
          <${Sortable} by="limit" now=${sort} onSort=${choose}>Nearest limit<//>
          <${Sortable} by="refused" now=${sort} onSort=${choose} class="num">Refused (1h)<//>
          <${Sortable} by="disk" now=${sort} onSort=${choose} class="num">Disk<//>
          <${Sortable} by="bucket" now=${sort} onSort=${choose} class="num">Bucket<//>
        </tr></thead>
        <tbody>${tenants.map((t) => html`<${Row} key=${t.id} t=${t} />`)}</tbody>
      </table></div>
      ${tenants.length === 0 && html`<${None} icon=${match ? 'search' : 'tenants'} title=${match ? 'No matching tenants' : 'No tenants yet'}>${!match && html`<code>muster tenant create team-a</code> creates one.`}<//>`}
      </section>
      ${total > page && html`<${Pages} total=${total} offset=${+offset} sort=${sort} />`}`}<//>
    <${Deletions} me=${me} />`
}

/** Returns the note for the bucket size, which explains a missing value. */
export const inBucket = (of) => of.bucket_bytes == null ? 'not measured yet, or no bucket' : 'without blocks that await deletion'

/** Returns the limit that the tenant is closest to reaching. */
export const nearest = (t) => t.limits.filter((l) => l.of > 0).sort((a, b) => b.used / b.of - a.used / a.of)[0]

const Row = ({ t }) => {
  const limit = nearest(t), before = t.series - t.new_series
  return html`
    <tr class="to" data-test=${'tenant-' + t.id}>
      <td><a class="link" href=${to(['tenants', t.id])}><b>${t.id}</b></a> ${t.state !== 'active' && html`<${Tag} kind="warn" icon="pause">${t.state}<//>`}</td>
      <td class="num" data-name="Samples per second">${count(t.samples_per_second)}</td>
      <td class="num" data-name="Series">${count(t.series)}</td>
      <td class="num" data-name="New (1h)">${count(t.new_series)}${before > 0 && t.new_series > Math.max(100, before / 5) && html` <${Tag} kind="warn" icon="cardinality">growing<//>`}</td>
      <td data-name="Nearest limit" class="limit">${limit ? html`<span class="small" title=${limit.metric}>${words(limit.limit)} <b class="num">${percent(limit.used / limit.of)}</b></span><${Bar} part=${limit.used / limit.of} />` : html`<span class="faint">none</span>`}</td>
      <td class="num" data-name="Refused (1h)">${t.refused > 0 ? html`<a href=${to(['tenants', t.id])} title=${t.refused_by_reason.map((r) => r.reason + ': ' + exact(r.samples)).join('\n')}><${Tag} kind="bad" icon="bad">${count(t.refused)}<//></a>` : '0'}</td>
      <td class="num nowrap" data-name="Disk">${bytes(t.disk_bytes)}</td>
      <td class="num nowrap" data-name="Bucket">${bytes(t.bucket_bytes)}</td>
    </tr>`
}

/** Formats a limit's name for display: active_series becomes active series. */
export const words = (name) => name.replaceAll('_', ' ')

const Pages = ({ total, offset, sort }) => html`
  <div class="row"><span class="soft num">${exact(offset + 1)} to ${exact(Math.min(total, offset + page))} of ${plural(total, 'tenant')}</span>
    <button class="button small" disabled=${offset === 0} onClick=${() => setQuery({ offset: Math.max(0, offset - page) || '' })}>Back</button>
    <button class="button small" disabled=${offset + page >= total || (sort !== 'id' && offset + page > maxOffset)} onClick=${() => setQuery({ offset: offset + page })}>More</button></div>`
