// The geometry of a graph's lines. A shape has the `tops` of one line, with null for a gap, and the
// `bases` of its area if the line is stacked.

/** The distance in pixels within which the pointer selects a line. */
const reach = 24

/**
 * Returns the shapes of stacked lines. Positive values stack upwards from zero, and negative values
 * downwards. A missing or non-finite value is a gap in its own line, and adds nothing to the others.
 */
export function stack(lines) {
  const above = [], below = []
  return lines.map(({ values }) => {
    const onlyNegative = values.some((v) => v < 0) && !values.some((v) => v > 0) // its zeros stay below the axis
    const tops = values.map(() => null), bases = values.map(() => null)
    values.forEach((v, i) => {
      if (!Number.isFinite(v)) return
      const sums = v < 0 || onlyNegative ? below : above
      bases[i] = sums[i] ?? 0
      tops[i] = bases[i] + v
      sums[i] = tops[i]
    })
    return { tops, bases }
  })
}

/** Returns the index of the value that is closest to x. */
export const closest = (xs, x) => xs.reduce((best, other, i) => (Math.abs(other - x) < Math.abs(xs[best] - x) ? i : best), 0)

/**
 * Returns the index of the shape under the pointer as `line`, and the index of its closest point as
 * `at`. It returns undefined if no shape is within reach. All coordinates are pixels.
 */
export function shapeAt(shapes, xs, pointer) {
  const first = Math.max(0, closest(xs, pointer.x - reach) - 1), last = closest(xs, pointer.x + reach)
  let best, least = reach
  shapes.forEach(({ tops, bases }, line) => {
    for (let i = first; i <= last; i++) {
      if (tops[i] == null) continue
      const next = tops[i + 1] == null ? i : i + 1
      const { distance, part } = toSegment(pointer, xs[i], tops[i], xs[next], tops[next])
      const across = (pointer.x - xs[i]) / (xs[next] - xs[i])
      const offset = (ys) => ys[i] + (ys[next] - ys[i]) * across - pointer.y
      const inArea = bases && across >= 0 && across <= 1 && offset(tops) * offset(bases) < 0
      const score = inArea ? -1 : distance // an area takes precedence over the edges of its neighbours
      if (score >= least) continue
      least = score
      best = { line, at: (inArea ? across : part) < 0.5 ? i : next }
    }
  })
  return best
}

/** Returns the distance from a point to a segment, and the part of the segment before its closest point. */
function toSegment({ x, y }, x1, y1, x2, y2) {
  const dx = x2 - x1, dy = y2 - y1
  const part = Math.min(1, Math.max(0, ((x - x1) * dx + (y - y1) * dy) / (dx * dx + dy * dy) || 0))
  return { part, distance: Math.hypot(x1 + part * dx - x, y1 + part * dy - y) }
}

/** Returns the indexes of each run of points between gaps. */
function runsOf(tops) {
  const runs = []
  tops.forEach((y, i) => {
    if (y == null) return
    if (tops[i - 1] == null) runs.push([])
    runs.at(-1).push(i)
  })
  return runs
}

const pointsOf = (run, xs, ys) => run.map((i) => `${xs[i]},${ys[i]}`).join(' ')

/** Returns a shape's line as an SVG path. With round caps, an isolated point is a dot. */
export const linePath = ({ tops }, xs) => runsOf(tops).map((run) => `M${pointsOf(run, xs, tops)}h0`).join('')

/** Returns a stacked shape's area as an SVG path. */
export const areaPath = ({ tops, bases }, xs) => runsOf(tops).map((run) => `M${pointsOf(run, xs, tops)} ${pointsOf(run.toReversed(), xs, bases)}Z`).join('')
