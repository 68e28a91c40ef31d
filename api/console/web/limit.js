// Parses a typed limit. It accepts a subset of the forms of usertext.NumberOf in the CLI, with the same values.

const exponents = { k: 'e3', K: 'e3', M: 'e6', G: 'e9' }

/** Matches a number whose dot could be a thousands separator, such as 1.500. */
const ambiguousDot = /^[1-9]\d{0,2}\.(\d{3}B?$|000\D)/i

export const isSize = (name) => /(^|_)(bytes|size|length)(_|$)/.test(name)

function parseAmount(text) {
  const [, digits, suffix = ''] = text.match(/^(\d+\.?\d*|\.\d+)([kKMG]|[eE][-+]?\d+)?$/) ?? []
  return Number(digits + (exponents[suffix] ?? suffix))
}

function parseSize(text) {
  const [, digits, prefix, binary] = text.toUpperCase().match(/^(\d+(?:\.\d+)?) *(?:([KMG])(I)?B?|B)$/) ?? []
  return digits * (binary ? 1024 : 1000) ** ' KMG'.indexOf(prefix ?? ' ')
}

/** Returns the value of text such as 50k, 2.5e6 or, for a size, 32MiB. It returns undefined for invalid text. */
export function parseLimit(name, text) {
  const compact = text.trim().replace(/(?<=\d)_(?=\d)/g, '')
  if (ambiguousDot.test(compact.replaceAll(' ', ''))) return undefined
  return [parseAmount(compact), isSize(name) ? parseSize(compact) : NaN].find(Number.isSafeInteger)
}
