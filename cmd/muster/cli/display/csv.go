package display

import (
	"bufio"
	"cmp"
	"encoding/json"
	"io"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"
)

// formulaStart matches the places at which a spreadsheet may start a formula. Some locales also split cells at semicolons.
var formulaStart = regexp.MustCompile(`(^|[;\t\r\n])([\s\pZ\x{feff}"]*[=+\-@＝＋－＠])`)

// textCell quotes a text, and puts an apostrophe before anything that could become a formula.
func textCell(text string) string {
	if text == "" {
		return ""
	}
	text = formulaStart.ReplaceAllString(Visible(text, "\t\r\n"), "$1'$2")
	return `"` + strings.ReplaceAll(text, `"`, `""`) + `"`
}

func numberCell(text string) string {
	if strings.HasSuffix(text, "Inf") {
		return textCell(text)
	}
	return text
}

// csvSample is a float or a native histogram in the query API's JSON.
type csvSample struct {
	seconds float64
	value   string
	totals  *struct{ Count, Sum string }
}

func (s *csvSample) UnmarshalJSON(raw []byte) error {
	var value json.RawMessage
	if err := json.Unmarshal(raw, &[]any{&s.seconds, &value}); err != nil {
		return err
	}
	if strings.HasPrefix(string(value), "{") {
		return json.Unmarshal(value, &s.totals)
	}
	return json.Unmarshal(value, &s.value)
}

type csvSeries struct {
	Metric             map[string]string
	Value, Histogram   *csvSample
	Values, Histograms []*csvSample
}

func (s csvSeries) samples() []*csvSample {
	all := slices.Concat([]*csvSample{s.Value, s.Histogram}, s.Values, s.Histograms)
	all = slices.DeleteFunc(all, func(one *csvSample) bool { return one == nil })
	slices.SortFunc(all, func(a, b *csvSample) int { return cmp.Compare(a.seconds, b.seconds) })
	return all
}

// headings returns the cells of the first row, which are unique. A label whose heading is taken gets the prefix label_,
// repeatedly if necessary. All other columns keep their names.
func headings(labelNames, valueNames []string) []string {
	names := slices.Concat([]string{"time"}, labelNames, valueNames)
	cells := make([]string, len(names))
	owners := map[string]int{} // the column that keeps each heading
	for i, name := range names {
		cells[i] = textCell(name)
		if _, taken := owners[cells[i]]; !taken || i > len(labelNames) {
			owners[cells[i]] = i
		}
	}
	for i, name := range names {
		for owners[cells[i]] != i {
			name = "label_" + name
			cells[i] = textCell(name)
			if _, taken := owners[cells[i]]; !taken {
				owners[cells[i]] = i
			}
		}
	}
	return cells
}

// CSV prints a query's result with one row for each sample: the time in UTC, the labels and the value. Native histograms
// add the columns count and sum.
func CSV(out io.Writer, resultType string, raw json.RawMessage) error {
	all := []csvSeries{{}}
	var into any = &all[0].Value
	if resultType == "vector" || resultType == "matrix" {
		all = nil
		into = &all
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return err
	}
	used := map[string]string{}
	for _, s := range all {
		maps.Copy(used, s.Metric)
	}
	names := slices.Sorted(maps.Keys(used))
	valueNames := []string{"value"}
	if slices.ContainsFunc(all, func(s csvSeries) bool { return s.Histogram != nil || len(s.Histograms) > 0 }) {
		valueNames = append(valueNames, "count", "sum")
	}
	row := headings(names, valueNames)
	w := bufio.NewWriter(out)
	_, _ = w.WriteString(strings.Join(row, ",") + "\n") // Flush returns the error
	valueCell := numberCell
	if resultType == "string" {
		valueCell = textCell
	}
	for _, s := range all {
		for i, name := range names {
			row[1+i] = textCell(s.Metric[name])
		}
		for _, one := range s.samples() {
			row[0] = time.UnixMilli(int64(math.Round(one.seconds * 1000))).UTC().Format(time.DateTime + ".000")
			row[0] = strings.TrimSuffix(row[0], ".000")
			values := row[1+len(names):]
			clear(values)
			values[0] = valueCell(one.value)
			if one.totals != nil {
				values[1], values[2] = numberCell(one.totals.Count), numberCell(one.totals.Sum)
			}
			_, _ = w.WriteString(strings.Join(row, ",") + "\n")
		}
	}
	return w.Flush()
}
