// Prints the font with all its characters, but only the weights and OpenType features that the console uses.

import { readFileSync } from 'node:fs'
import subsetFont from 'subset-font'

const font = readFileSync('node_modules/@fontsource-variable/inter/files/inter-latin-wght-normal.woff2')
const characters = Array.from({ length: 0x10000 }, (_, code) => String.fromCharCode(code)).join('')

process.stdout.write(await subsetFont(font, characters, {
  targetFormat: 'woff2',
  variationAxes: { wght: { min: 400, max: 700 } },
  keepFeatures: ['ccmp', 'cv11', 'kern', 'locl', 'mark', 'mkmk', 'ss03', 'tnum'],
}))
