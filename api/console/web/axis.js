// The y axis of a graph.

const prefixes = ['', 'k', 'M', 'G', 'T', 'P', 'E']
const intervals = 6

/**
 * Returns the labels of round, evenly spaced ticks around the finite values, and a function that
 * converts a value to its position, in ticks. uPlot's own ticks fail for very large or close values.
 */
export function axisOf(values) {
  const [low, high] = extent(values.filter(Number.isFinite))
  const size = Math.max(-low, high)
  const minStep = Math.max(high / intervals - low / intervals, size * 1e-14, 1e-300) // a float has 15 reliable digits
  const exponent = Math.floor(Math.log10(minStep))
  const factor = [1, 2, 5].find((f) => f * 10 ** exponent >= minStep) ?? 10
  const step = Number(`${factor}e${exponent}`)
  const first = Math.floor(low / step)
  const last = Math.max(Math.ceil(high / step), first + 1)
  const thousands = size >= 1e4 && size < 1e21 ? Math.min(Math.floor(Math.log10(size) / 3), prefixes.length - 1) : 0
  // Parsing a decimal avoids the rounding errors of a multiplication.
  const label = (tick) => (tick === 0 ? '0' : Number(`${tick * factor}e${exponent - 3 * thousands}`) + prefixes[thousands])
  return {
    labels: Array.from({ length: last - first + 1 }, (_, i) => label(first + i)),
    position: (v) => (Number.isFinite(v) ? v / step - first : null),
  }
}

/** Returns the lowest and highest value, or a range around a constant value. */
function extent(values) {
  if (values.every((v) => v === 0)) return [0, 1]
  const low = values.reduce((a, b) => Math.min(a, b))
  const high = values.reduce((a, b) => Math.max(a, b))
  const margin = low === high ? Math.abs(low) / 100 : 0
  return [Math.max(low - margin, -Number.MAX_VALUE), Math.min(high + margin, Number.MAX_VALUE)]
}
