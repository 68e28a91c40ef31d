// Selects a part of a graph's time axis with a mouse, a finger or a pen. uPlot's own selection needs a mouse.

import { html, useLayoutEffect, useRef, useState } from './lib/ui.js'

/** A shorter drag, in pixels, is a click or a tap. */
const leastDrag = { mouse: 5, touch: 16, pen: 16 }

/** Shades the dragged part of the plot area `box`, and passes its edges to `onSelect` as fractions of the width. */
export function Selection({ figure, box, onSelect }) {
  const [edges, setEdges] = useState(), latest = useRef()
  latest.current = { box, onSelect }
  useLayoutEffect(() => {
    const listening = new AbortController()
    let start
    const xOf = (e) => Math.min(latest.current.box.width, Math.max(0, e.clientX - figure.current.getBoundingClientRect().left - latest.current.box.left))
    const edgesOf = (e) => Math.abs(xOf(e) - start) >= (leastDrag[e.pointerType] ?? leastDrag.mouse) && [Math.min(start, xOf(e)), Math.max(start, xOf(e))]
    const cancel = () => {
      start = undefined
      setEdges(undefined)
    }
    const on = (kind, handle) => addEventListener(kind, handle, { signal: listening.signal })
    on('pointerdown', (e) => {
      cancel() // a second finger pinches
      if (e.isPrimary && e.button === 0 && figure.current.contains(e.target)) start = xOf(e)
    })
    on('pointermove', (e) => start !== undefined && setEdges(edgesOf(e)))
    on('pointercancel', cancel)
    on('pointerup', (e) => {
      const selected = start !== undefined && edgesOf(e)
      cancel()
      if (selected) latest.current.onSelect(...selected.map((x) => x / latest.current.box.width))
    })
    return () => listening.abort()
  }, [])
  return edges && html`<div class="selection" style=${{ left: box.left + edges[0] + 'px', width: edges[1] - edges[0] + 'px', top: box.top + 'px', height: box.height + 'px' }} />`
}
