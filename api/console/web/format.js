// Formatting of numbers, sizes and times.

/** A non-breaking space keeps a number and its unit on one line. */
const space = '\u00a0'

const units = [[1e12, 'T'], [1e9, 'G'], [1e6, 'M'], [1e3, 'k']]

/** Formats a number with three digits and a unit prefix, such as 12.3k. */
export function count(n) {
  if (n == null || Number.isNaN(n)) return '–'
  const size = Math.abs(n)
  if (size < 1) return String(Number(n.toPrecision(3)))
  for (const [unit, name] of units) {
    if (size >= unit * 0.9995) return digits(n / unit) + name
  }
  return size >= 100 || Number.isInteger(n) ? Math.round(n).toLocaleString('en') : digits(n)
}

function digits(n) {
  const size = Math.abs(n)
  return String(Number(n.toFixed(size >= 99.95 ? 0 : size >= 9.995 ? 1 : 2)))
}

/** Formats a number with all its digits, for exact comparison. */
export const exact = (n) => (n == null ? '–' : Math.round(n).toLocaleString('en'))

/** Parses a sample value of the query API, including NaN and infinities. */
export const parseSample = (text) => Number(text.replace('Inf', 'Infinity'))

/** Formats a sample value without rounding, so that different values never look equal. */
export function sample(n) {
  if (n == null) return '–'
  if (Math.abs(n) === Infinity) return n > 0 ? '+Inf' : '-Inf'
  return Math.abs(n) >= 1e15 ? n.toExponential() : String(n)
}

/** Beyond `mostDigits`, the digits of a computed float are mostly rounding errors. */
const leastDigits = 4, mostDigits = 12

/**
 * Formats a sample value with four significant digits and its whole integer part. It adds digits
 * until it resolves a thousandth of `spread`, the range of the values that it is compared with,
 * and until a value such as 0.99999 no longer looks like a power of ten.
 */
export function rounded(n, spread = 0) {
  if (!Number.isFinite(n) || n === 0) return sample(n)
  const size = Math.abs(n)
  const integerDigits = size < 1e15 ? Math.floor(Math.log10(size)) + 1 : 0
  const round = (precision) => Number(n.toPrecision(precision))
  const misleads = (r) => r !== n && ((spread > 0 && Math.abs(r - n) > spread / 1000) || /^-?1e/.test(r.toExponential()))
  let precision = Math.max(leastDigits, integerDigits)
  while (precision < mostDigits && misleads(round(precision))) precision++
  return sample(Number.isFinite(round(precision)) ? round(precision) : n)
}

export function bytes(n) {
  if (n == null) return '–'
  let unit = 0
  while (n >= 1023.5 && unit < 5) { n /= 1024; unit++ }
  return digits(n) + space + ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][unit]
}

/** Formats a duration given in seconds: 3.2 s, 4 min, 2 h 10 min, 3 days. */
export function duration(s) {
  if (s == null) return '–'
  if (s < 0.9995) return Math.round(s * 1000) + space + 'ms'
  if (s < 10) return digits(s) + space + 's'
  if (s < 99.5) return Math.round(s) + space + 's'
  if (s < 5400) return Math.round(s / 60) + space + 'min'
  if (s < 172800) {
    const minutes = Math.round(s / 60)
    return Math.floor(minutes / 60) + space + 'h' + (minutes % 60 && s < 36000 ? ' ' + (minutes % 60) + space + 'min' : '')
  }
  return Math.round(s / 86400) + space + 'days'
}

/** Formats the age of a time given as a string or in Unix milliseconds. */
export function ago(time, now = Date.now()) {
  if (!time) return 'never'
  const seconds = (now - new Date(time)) / 1000
  return seconds < 2 ? 'now' : duration(seconds) + ' ago'
}

const zoneKey = 'muster-zone'
let utc, clock, day, moment, date

/** Selects UTC or the browser's time zone for all displayed times. */
export function showUTC(on) {
  utc = on
  const timeZone = on ? 'UTC' : undefined
  const format = (options) => new Intl.DateTimeFormat('en-GB', { ...options, timeZone })
  clock = format({ hour: '2-digit', minute: '2-digit', second: '2-digit' })
  day = format({ weekday: 'long', day: 'numeric', month: 'long' })
  moment = format({ day: '2-digit', month: 'short', hour: '2-digit', minute: '2-digit' })
  date = format({ day: 'numeric', month: 'short' })
  localStorage.setItem(zoneKey, on ? 'utc' : 'local')
}
showUTC(localStorage.getItem(zoneKey) === 'utc')

export const isUTC = () => utc
/** Returns the name of the display time zone, such as UTC or GMT+2. */
export const zoneName = (ms = Date.now()) => utc ? 'UTC' : new Intl.DateTimeFormat('en-GB', { timeZoneName: 'short' }).formatToParts(ms).find((p) => p.type === 'timeZoneName').value
export const timeOfDay = (ms) => clock.format(ms)
export const dayOf = (ms) => day.format(ms)
export const dateTime = (ms) => moment.format(ms)
export const dateOf = (ms) => date.format(ms)

/** Convert a time to and from the value of a datetime-local input. */
export const toField = (ms) => new Date(ms - (utc ? 0 : new Date(ms).getTimezoneOffset() * 60000)).toISOString().slice(0, 19)
export const fromField = (text) => Date.parse(text + (utc ? 'Z' : ''))

export const plural = (n, noun) => exact(n) + ' ' + noun + (n === 1 ? '' : 's')
export const percent = (part) => (part == null ? '–' : part > 0 && part < 0.01 ? '<1%' : Math.round(part * 100) + '%')

/** Quotes text as one shell word if necessary. */
export const shellWord = (text) => (/^[\w.:@=+/-]+$/.test(text) ? text : "'" + text.replaceAll("'", "'\\''") + "'")

export const selectorOf = (name) => (/^[a-zA-Z_:][\w:]*$/.test(name) ? name : `{${JSON.stringify(name)}}`)

const unitSeconds = { ms: 0.001, s: 1, m: 60, h: 3600, d: 86400, w: 604800, y: 31536000 }

/** Converts a number of seconds or a duration such as 1m30s to seconds. It returns undefined for other text. */
export function parseDuration(text) {
  const parts = [...text.matchAll(/(\d+(?:\.\d+)?)(ms|[smhdwy]|$)/g)]
  const seconds = parts.reduce((sum, [, n, unit]) => sum + n * unitSeconds[unit || 's'], 0)
  if (seconds >= 0.001 && parts.map(([part]) => part).join('') === text) return Number(seconds.toFixed(3))
}
