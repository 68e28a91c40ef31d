// Finds the selectors in a PromQL expression, which may be incomplete.

import { PromQLExtension } from '../lib/promql.js'

const [{ parser }] = new PromQLExtension().asExtension()

function nodesOf(text) {
  const nodes = []
  parser.parse(text).iterate({ enter: ({ node }) => { nodes.push(node) } })
  return nodes
}

const selectorsOf = (text) => nodesOf(text).filter((node) => node.name === 'VectorSelector')
const countErrors = (text) => nodesOf(text).filter((node) => node.type.isError).length

/**
 * Returns the part of the text that a chosen selector replaces: the selector at the cursor, or the selection if a
 * selector is valid there, or else the whole text.
 */
export function placeFor(selector, text, selection) {
  const { from, to } = selectorsOf(text).find((s) => s.from <= selection.from && selection.to <= s.to) ?? selection
  const next = text.slice(0, from) + selector + text.slice(to)
  const isSeparate = selectorsOf(next).some((s) => s.from === from && s.to === from + selector.length)
  return isSeparate && countErrors(next) <= countErrors(text) ? { from, to } : { from: 0, to: text.length }
}

/** Returns the metric names of the selectors, each with its position. */
export const metricNamesOf = (text) => selectorsOf(text).flatMap((s) => s.getChildren('Identifier')).map(({ from, to }) => ({ name: text.slice(from, to), from, to }))
