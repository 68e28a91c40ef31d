// Labels and icons for node states.

import { duration } from '../format.js'

/** Reports whether a node has missed two heartbeats. The cluster considers it failed slightly later. */
export const isSilent = (n) => n.last_contact_ms < 0 || n.last_contact_ms > 3000

/** Returns the severity, icon and label of a node's state. */
export function stateOf(n) {
  if (n.state === 'drained') return ['warn', 'pause', 'drained, stopped']
  if (n.impaired) return ['bad', 'bad', 'impaired']
  if (n.last_contact_ms < 0) return ['bad', 'bad', 'no contact']
  if (isSilent(n)) return ['bad', 'bad', 'silent for ' + duration(n.last_contact_ms / 1000)]
  if (n.state !== 'active') return ['warn', 'warn', n.state]
  if (!n.ready) return ['warn', 'warn', 'not ready']
  return ['good', 'good', 'ready']
}
