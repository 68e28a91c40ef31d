// The PromQL editor. It is larger than the rest of the console, so it loads only with the query view.

import { html, useEffect, useLayoutEffect, useRef } from '../lib/ui.js'
import { addressOf } from '../api.js'
import * as cm from '../lib/promql.js'
import { placeFor } from './syntax.js'

const t = cm.tags
const shades = cm.HighlightStyle.define([
  { tag: [t.keyword, t.operatorKeyword, t.modifier], color: 'var(--c4)' },
  { tag: [t.function(t.variableName), t.name], color: 'var(--c1)' },
  { tag: t.labelName, color: 'var(--c2)' },
  { tag: [t.string, t.character], color: 'var(--c3)' },
  { tag: [t.number, t.unit, t.literal], color: 'var(--c5)' },
  { tag: t.comment, color: 'var(--faint)' },
  { tag: t.invalid, color: 'var(--bad)' },
])

const look = cm.EditorView.theme({
  '&': { fontSize: '14px', border: '1px solid var(--line-strong)', borderRadius: '8px', background: 'var(--card)' },
  '&.cm-focused': { outline: '2px solid var(--own)' },
  '.cm-content': { fontFamily: 'var(--mono)', padding: '9px 2px', caretColor: 'var(--text)' },
  '.cm-cursor': { borderLeftColor: 'var(--text)' },
  '.cm-placeholder': { color: 'var(--faint)' },
  '.cm-tooltip': { background: 'var(--card)', border: '1px solid var(--line-strong)', borderRadius: '8px', overflow: 'hidden' },
  '.cm-tooltip-autocomplete > ul': { fontFamily: 'var(--mono)', maxHeight: '14em' },
  '.cm-tooltip-autocomplete ul li[aria-selected]': { background: 'var(--own-soft)', color: 'var(--text)' },
  '.cm-completionDetail': { color: 'var(--faint)', fontStyle: 'normal' },
  '.cm-selectionBackground, &.cm-focused .cm-selectionBackground': { background: 'var(--own-soft) !important' },
})

/** Returns PromQL support that completes the selected tenant's metric names, labels and values. */
function promql(tenant) {
  const fetchFn = (url, options = {}) => {
    const [address, headers] = addressOf(url, tenant)
    return fetch(address, { ...options, headers: { ...options.headers, ...headers } })
  }
  return new cm.PromQLExtension().setComplete({ remote: { url: '', fetchFn, httpMethod: 'GET', cache: { maxAge: 60000 } } }).asExtension()
}

export const textOf = (view) => view.current.state.doc.toString()

export function setText(view, text) {
  const old = textOf(view)
  if (old !== text) view.current.dispatch({ changes: { from: 0, to: old.length, insert: text } })
}

/** Puts a selector into the query and focuses the editor. */
export function insertSelector(view, selector) {
  const { from, to } = placeFor(selector, textOf(view), view.current.state.selection.main)
  view.current.dispatch({ changes: { from, to, insert: selector }, selection: { anchor: from + selector.length }, scrollIntoView: true })
  view.current.focus()
}

const [closeCompletion, acceptCompletion, nextCompletion] = ['Escape', 'Enter', 'ArrowDown'].map((key) => cm.completionKeymap.find((binding) => binding.key === key).run)

/** Accepts the selected or else the first completion. Without a list it returns false, so that Tab moves the focus. */
const complete = (view) => acceptCompletion(view) || (nextCompletion(view) && acceptCompletion(view))

/** A PromQL editor. It stores itself in the ref `view`, which the functions above take. */
export function Editor({ view, value, tenant, onRun }) {
  const at = useRef(), run = useRef(onRun), language = useRef(new cm.Compartment())
  run.current = onRun
  useLayoutEffect(() => {
    const ask = () => {
      closeCompletion(view.current)
      run.current()
      return true
    }
    view.current = new cm.EditorView({
      parent: at.current,
      state: cm.EditorState.create({
        doc: value,
        extensions: [
          // Enter accepts a completion only after the user has selected one.
          cm.keymap.of([{ key: 'Enter', run: ask, shift: cm.insertNewlineAndIndent }, { key: 'Mod-Enter', run: ask }, { key: 'Tab', run: complete }]),
          cm.keymap.of([...cm.closeBracketsKeymap, ...cm.completionKeymap, ...cm.historyKeymap, ...cm.defaultKeymap, ...cm.lintKeymap]),
          cm.history(), cm.bracketMatching(), cm.closeBrackets(), cm.autocompletion({ selectOnOpen: false }), cm.placeholder('sum by (job) (rate(http_requests_total[5m]))'),
          cm.EditorView.lineWrapping, cm.syntaxHighlighting(shades), look, language.current.of(promql(tenant)),
          cm.EditorView.contentAttributes.of({ 'aria-label': 'PromQL', 'data-test': 'expression' }),
        ],
      }),
    })
    return () => view.current.destroy()
  }, [])
  useEffect(() => { view.current.dispatch({ effects: language.current.reconfigure(promql(tenant)) }) }, [tenant])
  useLayoutEffect(() => setText(view, value), [value])
  return html`<div ref=${at} />`
}
