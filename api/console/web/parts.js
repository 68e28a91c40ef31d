// Components shared by the views.

import { html, useEffect, useLayoutEffect, useRef, useState } from './lib/ui.js'
import { Icon } from './icons.js'
import { averaged, Spark } from './graph.js'
import { request } from './api.js'
import { forTenant } from './audience.js'

export { Icon }

/** A view's title, description and controls. */
export const Head = ({ title, children, about }) => html`
  <div class="head"><div><h1>${title}</h1>${about && html`<p>${about}</p>`}</div><div class="spread" />${children}</div>`

export const Card = ({ title, about, tools, children, flush, name }) => html`
  <section class="card" data-test=${name}>
    ${title && html`<header><h2>${title}</h2>${about && html`<span class="small soft">${about}</span>`}<div class="spread" />${tools}</header>`}
    ${flush ? children : html`<div class="body">${children}</div>`}
  </section>`

/** A short status label with an icon, because colour alone is not accessible. */
export const Tag = ({ kind = '', icon, children }) => html`<span class=${'tag ' + kind}>${icon && html`<${Icon} name=${icon} size=${12} />`}${children}</span>`

export const Notice = ({ kind = 'info', children, ...rest }) => html`
  <div class=${'notice ' + kind} role=${kind === 'bad' ? 'alert' : undefined} ...${rest}><${Icon} name=${kind} /><div>${children}</div></div>`

export const None = ({ icon = 'good', title, children }) => html`<div class="none"><${Icon} name=${icon} size=${26} /><b>${title}</b>${children}</div>`

/** A bar for a fraction from 0 to 1. It changes colour at the `warn` and `bad` thresholds. */
export function Bar({ part, warn = 0.8, bad = 0.95, kind }) {
  const of = kind || (part >= bad ? 'bad' : part >= warn ? 'warn' : '')
  return html`<div class="bar" aria-hidden="true"><i class=${of} style=${{ width: Math.min(1, Math.max(0, part || 0)) * 100 + '%' }} /></div>`
}

/** A labelled statistic with a smoothed sparkline of the last hour. */
export const Figure = ({ name, value, unit, note, times, values, of, href }) => html`
  <${href ? 'a' : 'div'} class="card kpi" href=${href}>
    <span>${name}</span><b>${value}${unit && html`<small> ${unit}</small>`}</b>
    ${note && html`<em>${note}</em>`}
    ${values?.length > 1 && html`<${Spark} ...${averaged(times, values, 60)} of=${of} />`}
  <//>`

/** Copies a string, or a function's result, with a fallback for plain HTTP, where the clipboard API is unavailable. */
async function copy(of) {
  const text = typeof of === 'function' ? of() : of
  try {
    await navigator.clipboard.writeText(text)
  } catch {
    const area = document.createElement('textarea')
    area.value = text
    document.body.append(area)
    area.select()
    document.execCommand('copy')
    area.remove()
  }
}

export function CopyButton({ text, label = 'copy' }) {
  const [done, setDone] = useState(false)
  useEffect(() => {
    if (!done) return
    const timer = setTimeout(() => setDone(false), 1600)
    return () => clearTimeout(timer)
  }, [done])
  return html`
    <button type="button" class="plain" title=${label} aria-label=${done ? 'copied' : label} data-test="copy" onClick=${() => copy(text).then(() => setDone(true))}>
      <${Icon} name=${done ? 'done' : 'copy'} />
    </button>`
}

/** A command to copy, optionally with the machine to run it on. */
export const Command = ({ text, on }) => html`
  <div class="command" data-test="command">${on && html`<span class="on">on ${on}</span>`}<code>${text}</code><${CopyButton} text=${text} label="copy the command" /></div>`

export const Search = ({ value, onInput, label }) => html`
  <label class="search"><${Icon} name="search" size=${14} /><span class="hidden">${label}</span>
    <input type="search" placeholder=${label} value=${value} onInput=${(e) => onInput(e.target.value)} data-test="search" /></label>`

/** A row of mutually exclusive buttons. Each option is a [value, label] pair. */
export const Switch = ({ value, options, onChange, label }) => html`
  <div class="switch" role="group" aria-label=${label}>
    ${options.map(([key, name]) => html`<button type="button" aria-pressed=${value === key} onClick=${() => onChange(key)}>${name}</button>`)}
  </div>`

/** The header of a sortable column. */
export const Sortable = ({ by, now, onSort, children, class: name }) => html`
  <th class=${name} aria-sort=${now === by ? 'descending' : undefined}><button type="button" onClick=${() => onSort(by)}>${children}${now === by ? ' ↓' : ''}</button></th>`

/** Renders a resource's content, a loading indicator or an error. */
export function Loaded({ of, children }) {
  if (of.data !== undefined) {
    return html`${of.error && html`<${Notice} kind="warn">This data is out of date: ${of.error.message}<//>`}${children(of.data)}`
  }
  return of.error ? html`<${Failure} of=${of.error} />` : html`<div class="wait" role="status" aria-label="loading" />`
}

export const Failure = ({ of }) => html`
  <${Notice} kind="bad">${of.message}${of.next && html`<div class="small soft">Next: <${Advice} text=${of.next} /></div>`}<//>`

/** Renders an API message, formatting backquoted commands as code. */
export const Advice = ({ text }) => text.split(/`([^`]+)`/).map((part, i) => (i % 2 ? html`<code>${part}</code> <${CopyButton} text=${part} />` : part))

/** Warns that a response omits the members that did not respond. */
export const Missing = ({ nodes, partial = nodes?.length > 0 }) => partial && (forTenant ? html`
  <${Notice} kind="warn">Part of the service did not respond, so these statistics may be incomplete.<//>` : html`
  <${Notice} kind="warn"><b>${nodes.slice(0, 5).join(', ')}${nodes.length > 5 ? ` and ${nodes.length - 5} more` : ''}</b> did not respond, so these statistics cover only the other nodes.<//>`)

const alertTexts = { stopped: 'No new alerts are sent.', unreliable: 'Alerts may be late or missing.' }

/** Explains whether failed nodes are an outage for a tenant. */
export function Disruption({ of, tenant }) {
  if (!of) return null
  const cause = !forTenant && html`<a class="link" href="#/">See the cause and the remedy.</a>`
  if (!of.writes_fail && !of.queries_fail) {
    return html`<${Notice} data-test="disruption"><b>A failure is tolerated.</b> Part of the service is down, but the writes and queries of ${tenant} continue. ${cause}<//>`
  }
  return html`
    <${Notice} kind="bad" data-test="disruption"><b>An outage affects ${tenant}.</b> ${cause || 'An operator can see the cause.'}<ul class="consequences">
      <li>${of.writes_fail ? 'Writes are failing. Senders retry them, and lose no samples while their buffers last.' : 'Writes continue.'}</li>
      <li>${of.queries_fail ? 'Queries are failing, unless they allow partial results.' : 'Queries continue.'}</li>
      ${of.alerts && html`<li>${alertTexts[of.alerts]}</li>`}</ul><//>`
}

/** A modal dialog that opens when it is mounted. */
export function Dialog({ title, onClose, children }) {
  const ref = useRef()
  useLayoutEffect(() => {
    const dialog = ref.current
    dialog.showModal()
    return () => dialog.close() // restores the keyboard focus
  }, [])
  // A removed dialog gets its event later, when another one may be open.
  const closed = (e) => e.target.isConnected && onClose()
  return html`
    <dialog ref=${ref} onClose=${closed} aria-label=${title} data-test="dialog">
      <form method="dialog" onSubmit=${(e) => e.preventDefault()}><h1>${title}</h1>${children}</form>
    </dialog>`
}

/**
 * A dialog that previews a change with a dry run before applying it. `change` holds the method, path
 * and body, `command` is the equivalent CLI command, and `explain` renders the dry run's response.
 */
export function Change({ title, change, command, verb, danger, explain, onClose, children }) {
  const [trial, setTrial] = useState(), [state, setState] = useState({})
  const send = (dry) => request(change.path + (dry ? (change.path.includes('?') ? '&' : '?') + 'dry_run=true' : ''), { ...change, timeout: 30000 })
  useEffect(() => {
    setTrial(undefined)
    send(true).then(([answer]) => setTrial({ answer }), (error) => setTrial({ error }))
  }, [change.path])
  const make = async () => {
    setState({ busy: true })
    try {
      await send(false)
      onClose(true)
    } catch (error) { setState({ error }) }
  }
  return html`
    <${Dialog} title=${title} onClose=${() => onClose(false)}>
      ${children}
      ${!trial ? html`<div class="wait" role="status" aria-label="previewing" />` : trial.error ? html`<${Failure} of=${trial.error} />` : explain?.(trial.answer)}
      ${trial?.answer?.warnings?.map((w) => html`<${Notice} kind="warn"><${Advice} text=${w} /><//>`)}
      ${state.error && html`<${Failure} of=${state.error} />`}
      ${command && html`<div class="stack"><span class="small soft">Equivalent command:</span><${Command} text=${command} /></div>`}
      <footer>
        <button type="button" class="button" onClick=${() => onClose(false)}>Close</button>
        <button type="button" class=${'button main' + (danger ? ' danger' : '')} disabled=${!trial?.answer || state.busy} onClick=${make} data-test="confirm">${verb}</button>
      </footer>
    <//>`
}
