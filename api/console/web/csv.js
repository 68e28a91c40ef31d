// Converts a query's result to CSV with one row for each sample, in the format of `muster query -o csv`.

/** Matches the places at which a spreadsheet may start a formula. Some locales also split cells at semicolons. */
const formulaStart = /(^|[;\t\r\n])([\s"]*[=+\-@＝＋－＠])/g

const textCell = (text) => (text === '' ? '' : '"' + text.replace(formulaStart, "$1'$2").replaceAll('"', '""') + '"')

const numberCell = (text = '') => (text.endsWith('Inf') ? textCell(text) : text)

/** Returns the cells of the first row. A label whose heading is taken gets the prefix label_, repeatedly if necessary. */
function headings(labelNames, valueNames) {
  const names = ['time', ...labelNames, ...valueNames]
  const owners = new Map() // the column that keeps each heading
  names.forEach((name, i) => {
    if (!owners.has(textCell(name)) || i > labelNames.length) owners.set(textCell(name), i)
  })
  return names.map((name, i) => {
    while (owners.get(textCell(name)) !== i) {
      name = 'label_' + name
      if (!owners.has(textCell(name))) owners.set(textCell(name), i)
    }
    return textCell(name)
  })
}

export function toCSV(series, isText) {
  const names = [...new Set(series.flatMap((s) => Object.keys(s.metric)))].sort()
  const hasHistograms = series.some((s) => s.histogram || s.histograms)
  const lines = [headings(names, hasHistograms ? ['value', 'count', 'sum'] : ['value']).join(',')]
  for (const s of series) {
    const labels = names.map((name) => textCell(Object.hasOwn(s.metric, name) ? s.metric[name] : ''))
    const samples = [s.value, s.histogram, ...(s.values ?? []), ...(s.histograms ?? [])].filter(Boolean).sort((a, b) => a[0] - b[0])
    for (const [seconds, v] of samples) {
      const value = typeof v !== 'string' ? '' : isText ? textCell(v) : numberCell(v)
      const time = new Date(Math.round(seconds * 1000)).toISOString().slice(0, -1).replace('T', ' ').replace('.000', '')
      lines.push([time, ...labels, value, ...(hasHistograms ? [numberCell(v.count), numberCell(v.sum)] : [])].join(','))
    }
  }
  return lines.join('\n') + '\n'
}

/** Offers a text as a file. Spreadsheets need the byte order mark to recognize UTF-8. */
export function downloadCSV(name, text) {
  const link = document.createElement('a')
  link.download = name
  link.href = URL.createObjectURL(new Blob(['\ufeff', text], { type: 'text/csv' }))
  link.click()
  setTimeout(() => URL.revokeObjectURL(link.href), 60000)
}
