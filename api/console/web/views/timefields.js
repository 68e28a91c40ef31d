// The fields for the start and the end of a query's time range.

import { html, useLayoutEffect, useRef, useState } from '../lib/ui.js'
import { fromField, isUTC, toField, zoneName } from '../format.js'

/** Limits the year to four digits, so that typing continues with the hour. */
const latest = '9999-12-31T23:59:59'

/**
 * A picked time applies at once. A typed time applies on Enter or when its field loses the focus, because each key
 * yields another date. A refused time stays in its field until the URL or `resets` changes.
 */
export function TimeFields({ show, range, end, resets, onChange }) {
  const [drafts, setDrafts] = useState({}), [refusal, setRefusal] = useState()
  const typing = useRef(false), now = useRef()
  const reset = () => {
    setDrafts({})
    setRefusal(undefined)
  }
  useLayoutEffect(reset, [show, range, end, resets, isUTC()])
  if (!document.activeElement?.matches('.time-field')) now.current = Math.floor(Date.now() / 1000) // a refresh must not disturb typing
  const to = +end || now.current, from = to - range
  const apply = (name, text) => {
    const texts = { ...drafts, [name]: text }, { error, change } = parseTimes(texts, from, to)
    setDrafts(texts)
    setRefusal(error)
    if (error) return
    reset()
    onChange(change)
  }
  const field = (name, seconds) => {
    const finish = (e) => {
      typing.current = false
      if (name in drafts) apply(name, e.target.value)
    }
    const pressed = (e) => {
      if (e.key === 'Enter') finish(e)
      else typing.current = true
    }
    const edited = (e) => (typing.current ? setDrafts({ ...drafts, [name]: e.target.value }) : apply(name, e.target.value))
    return html`
      <label key=${name} class="row tight small soft">${name}<input type="datetime-local" class="time-field" step="1" max=${latest} value=${drafts[name] ?? toField(seconds * 1000)} data-test=${name}
        onKeyDown=${pressed} onKeyUp=${() => { typing.current = false }} onInput=${edited} onBlur=${finish} /></label>`
  }
  return html`
    ${show === 'graph' && field('from', from)}
    ${field(show === 'graph' ? 'to' : 'at', to)}
    <span class="small soft">${zoneName(to * 1000)}</span>
    ${refusal && html`<span class="small time-refused" role="alert" data-test="time-refused">${refusal}</span>`}`
}

/** Returns the URL parameters for the edited fields as `change`, or an `error`. The other field keeps its time. */
function parseTimes(texts, from, to) {
  const times = { from, to }
  for (const [name, text] of Object.entries(texts)) {
    times[name] = fromField(text) / 1000
    if (!(times[name] > 0)) return { error: `"${name}" is not a valid time: enter a complete date and time from 1970 onwards` }
  }
  if (times.at) return { change: { end: times.at } }
  if (times.from >= times.to) return { error: '"from" must be before "to": change one of them' }
  return { change: { range: Math.ceil(times.to - times.from), end: times.to } }
}
