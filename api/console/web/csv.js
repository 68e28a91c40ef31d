// Converts a query's result to CSV with one row for each sample, in the format of `muster query -o csv`.

/** Matches the places at which a spreadsheet may start a formula. Some locales also split cells at semicolons. */
const formulaStart = /(^|[;\t\r\n])([\s"]*[=+\-@＝＋－＠])/g

const textCell = (text) => (text === '' ? '' : '"' + text.replace(formulaStart, "$1'$2").replaceAll('"', '""') + '"')

const numberCell = (text = '') => (text.endsWith('Inf') ? textCell(text) : text)

export function toCSV(series, isText) {
  const names = [...new Set(series.flatMap((s) => Object.keys(s.metric)))].sort()
  const hasHistograms = series.some((s) => s.histogram || s.histograms)
  const lines = [['time', ...names, 'value', ...(hasHistograms ? ['count', 'sum'] : [])].map(textCell).join(',')]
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
