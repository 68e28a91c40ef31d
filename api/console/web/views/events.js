// Events view: who changed what, with the previous values.

import { html, useState } from '../lib/ui.js'
import { useLive } from '../live.js'
import { dayOf, exact, timeOfDay, zoneName } from '../format.js'
import { Head, Icon, Loaded, None, Search, Switch } from '../parts.js'
import { setQuery } from '../route.js'

const periods = [['1h', 'hour'], ['24h', 'day'], ['7d', 'week'], ['3650d', 'all']]

export function Events({ route }) {
  const { match = '', since = '7d' } = route.query, [shown, setShown] = useState(100)
  const events = useLive('/cluster/events?consistency=local&since=' + since, since === '1h' ? 5000 : 30000)
  return html`
    <${Head} title="Events" about="All changes to the cluster, newest first. Secrets are omitted.">
      <${Switch} label="period" value=${since} options=${periods} onChange=${(v) => setQuery({ since: v })} />
      <${Search} label="actor, object or value" value=${match} onInput=${(v) => setQuery({ match: v })} /><//>
    <${Loaded} of=${events}>${(e) => {
      const wanted = match.toLowerCase()
      const found = e.events.filter((v) => !wanted || JSON.stringify(v).toLowerCase().includes(wanted)).reverse()
      let day
      return html`
        <section class="card">${found.length === 0 && html`<${None} icon="events" title="No events">${match && 'No event matches the search.'}<//>`}
        <ol class="events">${found.slice(0, shown).map((v) => {
          const of = dayOf(Date.parse(v.time)), heading = of !== day && html`<li class="day"><h2>${of} <small class="soft">${zoneName(Date.parse(v.time))}</small></h2></li>`
          day = of
          return html`${heading}<${Event} key=${v.revision} v=${v} />`
        })}</ol></section>
        ${found.length > shown && html`<button class="button" style=${{ justifySelf: 'center' }} onClick=${() => setShown(shown + 300)}>Show more (${exact(found.length)} in total)</button>`}`
    }}<//>`
}

const Event = ({ v }) => html`
  <li data-test="event"><time class="num soft" datetime=${v.time}>${timeOfDay(Date.parse(v.time))}</time>
    <div><div class="row tight"><span>${v.action}</span><b>${v.object}</b><span class="soft">${v.detail}</span></div>
      ${v.changes.length > 0 && html`<ul class="changes">${v.changes.map((c) => html`
        <li><code class="soft">${c.field}</code><span>${c.before === '' ? html`<i class="faint">none</i>` : html`<del>${c.before}</del>`} <${Icon} name="next" size=${11} /> ${c.after === '' ? html`<i class="faint">none</i>` : html`<ins>${c.after}</ins>`}</span></li>`)}</ul>`}
      <div class="small soft">${v.actor}${v.source && ', ' + v.source}</div></div>
    <span class="small faint num" title="revision">#${v.revision}</span></li>`
