// The console's icons, drawn on a 16x16 grid.

import { html } from './lib/ui.js'

const shapes = {
  overview: 'M2.5 8.5 8 3l5.5 5.5M4 7.5V13h3v-3h2v3h3V7.5',
  nodes: 'M2.5 3h11v4h-11zM2.5 9h11v4h-11zM5 5h.01M5 11h.01',
  slots: 'M2.5 2.5h3v3h-3zM6.5 2.5h3v3h-3zM10.5 2.5h3v3h-3zM2.5 6.5h3v3h-3zM6.5 6.5h3v3h-3zM10.5 6.5h3v3h-3zM2.5 10.5h3v3h-3zM6.5 10.5h3v3h-3z',
  moves: 'M2.5 5.5h9M9 3l2.5 2.5L9 8M13.5 10.5h-9M7 8l-2.5 2.5L7 13',
  tenants: 'M6 7.5a2.25 2.25 0 1 0 0-4.5 2.25 2.25 0 0 0 0 4.5zM2 13c0-2.2 1.8-3.5 4-3.5S10 10.8 10 13M10.5 3.2a2.2 2.2 0 0 1 0 4.1M12 9.8c1.2.5 2 1.6 2 3.2',
  cardinality: 'M2.5 13.500v-3M6.2 13.500V7M9.8 13.500v-5M13.5 13.500V2.5',
  senders: 'M14 2 7.5 8.500M14 2l-4 12-2.5-5.500L2 6z',
  rules: 'M2.5 11.500h11L12 9.500V6a4 4 0 0 0-8 0v3.500zM6.5 14h3',
  query: 'M2.5 4.5 6 8l-3.5 3.500M8 12h5.5',
  running: 'M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12zM8 4.500V8l2.5 1.5',
  blocks: 'M8 1.8 13.5 4.700v6.600L8 14.2 2.5 11.300V4.700zM2.5 4.7 8 7.600l5.5-2.900M8 7.600v6.6',
  events: 'M5.5 4h8M5.5 8h8M5.5 12h8M2.5 4h.01M2.5 8h.01M2.5 12h.01',
  good: 'M8 14.500a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM5.2 8.200l2 2 3.7-4.2',
  warn: 'M8 2 14.5 13.500h-13zM8 6.500v3.200M8 11.600h.01',
  bad: 'M5.3 1.500h5.400l3.8 3.800v5.400l-3.8 3.800H5.300l-3.8-3.800V5.300zM8 4.800v4M8 11h.01',
  info: 'M8 14.500a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM8 7.500v3.500M8 5h.01',
  copy: 'M5.5 5.500V2.500h8v8h-3M2.5 5.500h8v8h-8z',
  done: 'M3 8.5 6.5 12 13 4.5',
  search: 'M7 12A5 5 0 1 0 7 2a5 5 0 0 0 0 10zM10.7 10.7 14 14',
  menu: 'M2 4h12M2 8h12M2 12h12',
  close: 'M3.5 3.500l9 9M12.5 3.500l-9 9',
  sun: 'M8 11a3 3 0 1 0 0-6 3 3 0 0 0 0 6zM8 1v1.500M8 13.500V15M1 8h1.500M13.5 8H15M3 3l1.1 1.100M11.9 11.9 13 13M13 3l-1.1 1.100M4.1 11.9 3 13',
  moon: 'M13.5 9.500A6 6 0 0 1 6.5 2.500a6 6 0 1 0 7 7z',
  leave: 'M6.5 2.500h-4v11h4M6 8h8M11 5l3 3-3 3',
  more: 'M3 8h.01M8 8h.01M13 8h.01',
  previous: 'M10 3.5 5.5 8 10 12.5',
  next: 'M6 3.5 10.5 8 6 12.5',
  leader: 'M2.5 12.500h11M3 10.5 2 4.500l3.5 2.500L8 3l2.5 4L14 4.500l-1 6z',
  pause: 'M5 3v10M11 3v10',
}

/** An icon. It is hidden from screen readers, which read the adjacent text instead. */
export const Icon = ({ name, size = 16 }) => html`
  <svg width=${size} height=${size} viewBox="0 0 16 16" fill="none" stroke="currentColor" stroke-width=${name === 'more' || name === 'menu' ? 1.8 : 1.4}
    stroke-linecap="round" stroke-linejoin="round" aria-hidden="true"><path d=${shapes[name]} /></svg>`

/** The muster logo in the cluster's colour: three overlapping circles, one per replica. */
export const Mark = ({ size = 24 }) => html`
  <svg width=${size} height=${size} viewBox="0 0 24 24" aria-hidden="true">
    <g fill="var(--own)"><circle cx="12" cy="8" r="6" opacity=".95" /><circle cx="7.5" cy="15.5" r="6" opacity=".62" /><circle cx="16.5" cy="15.5" r="6" opacity=".38" /></g>
  </svg>`

/** Returns the logo as a data URL for the favicon. */
export function markAsIcon(hue) {
  const colour = `hsl(${hue} 75% 50%)`
  const svg = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 24 24"><g fill="${colour}"><circle cx="12" cy="8" r="6"/>` +
    '<circle cx="7.5" cy="15.5" r="6" opacity=".7"/><circle cx="16.5" cy="15.5" r="6" opacity=".45"/></g></svg>'
  return 'data:image/svg+xml,' + encodeURIComponent(svg)
}
