package jsonlines

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"

	"github.com/muster-metrics/muster/api/usertext"
)

const (
	// maxMetricBytes limits the JSON text of a series' labels.
	maxMetricBytes = 1 << 20
	// maxTimestampMs is the end of the year 9999. Microseconds and nanoseconds of today are larger.
	maxTimestampMs = 253_402_300_799_999
	// Timestamps from minSeconds to maxSeconds are the years 2001 to 2286 in seconds, but early 1970 in milliseconds.
	minSeconds, maxSeconds = 1_000_000_000, 9_999_999_999
)

const wantExport = "want blocks, or the JSON lines of VictoriaMetrics' /api/v1/export, with one series on each line"

type sample struct {
	t int64
	v float64
}

// field is like json.RawMessage, but points into the line that json.Unmarshal parses, so a long line is not copied.
type field []byte

func (f *field) UnmarshalJSON(text []byte) error {
	if *f != nil {
		return errors.New("metric, values or timestamps occurs twice")
	}
	*f = text
	return nil
}

// A row is a parsed line. It is valid as long as the line.
type row struct {
	labels labels.Labels
	// values and timestamps hold the unread elements of two JSON arrays, separated by commas.
	values, timestamps []byte
}

type rowFields struct {
	Metric     field `json:"metric"`
	Values     field `json:"values"`
	Timestamps field `json:"timestamps"`
}

// readBareValues reads a line of an older release, whose values may be +Inf, -Inf and NaN, and reports whether the
// rest is valid JSON.
func (f *rowFields) readBareValues(line []byte) bool {
	const key = `"values":`
	start := bytes.Index(line, []byte(key+"[")) // in a label, the quotes would be escaped
	if start < 0 {
		return false
	}
	start += len(key)
	end := start + bytes.IndexByte(line[start:], ']') + 1
	values := line[start:end]
	isBare := bytes.Contains(values, []byte("Inf")) || bytes.Contains(values, []byte("NaN"))
	if !isBare || bytes.HasSuffix(bytes.TrimRight(values, "] \t"), []byte(",")) {
		return false
	}
	*f = rowFields{}
	err := json.Unmarshal(slices.Concat(line[:start], []byte("[]"), line[end:]), f)
	f.Values = values
	return err == nil
}

func parseRow(line []byte) (row, error) {
	var fields rowFields
	if err := json.Unmarshal(line, &fields); err != nil && !fields.readBareValues(line) {
		return row{}, fmt.Errorf("it is cut off or is not a JSON object (%w), and begins with %.60q; %s", usertext.Explain(nil, err), line, wantExport)
	}
	values, hasValues := elements(fields.Values)
	timestamps, hasTimestamps := elements(fields.Timestamps)
	if fields.Metric == nil || !hasValues || !hasTimestamps {
		return row{}, fmt.Errorf("%.60q lacks the object metric, or the arrays values and timestamps; %s", line, wantExport)
	}
	ls, err := parseMetric(fields.Metric)
	return row{ls, values, timestamps}, err
}

// elements returns the text between the brackets of a valid JSON value, and reports whether it is an array.
func elements(f field) ([]byte, bool) {
	if !bytes.HasPrefix(f, []byte("[")) {
		return nil, false
	}
	return bytes.TrimSpace(f[1 : len(f)-1]), true
}

func parseMetric(text []byte) (labels.Labels, error) {
	none := labels.EmptyLabels()
	if len(text) > maxMetricBytes {
		return none, fmt.Errorf("its labels are longer than %d MiB", maxMetricBytes>>20)
	}
	if !utf8.Valid(text) { // json.Unmarshal would replace the bytes
		return none, fmt.Errorf("the labels %.200q are not UTF-8; save the file as UTF-8, or exclude the series from the export", text)
	}
	var pairs map[string]string
	if json.Unmarshal(text, &pairs) != nil {
		return none, fmt.Errorf("metric is %.60q: want an object whose values are strings", text)
	}
	ls := labels.FromMap(pairs).WithoutEmpty()
	if ls.IsEmpty() || pairs[""] != "" {
		return none, errors.New("metric has no labels, or a label without a name")
	}
	return ls, checkLossless(text, len(pairs))
}

// checkLossless returns an error if json.Unmarshal has dropped a repeated name or replaced a lone surrogate, either
// of which can merge series. text is a valid object of strings, and names is the number of its distinct names.
func checkLossless(text []byte, names int) error {
	inString := false
	for i := 0; i < len(text); i++ {
		switch {
		case text[i] == '"':
			inString = !inString
		case text[i] == ':' && !inString:
			names--
		case text[i] == '\\' && utf16.IsSurrogate(escapedRune(text[i:])):
			if utf16.DecodeRune(escapedRune(text[i:]), escapedRune(text[i+escapeBytes:])) == unicode.ReplacementChar {
				return fmt.Errorf("the labels %#.200q have a lone surrogate, which is not UTF-8; correct or remove the line", text)
			}
			i += 2*escapeBytes - 1
		case text[i] == '\\':
			i++
		}
	}
	if names < 0 {
		return fmt.Errorf("the labels %#.200q repeat a name; correct or remove the line", text)
	}
	return nil
}

const escapeBytes = len(`\u0000`)

// escapedRune returns the code of the \u escape at the start of valid JSON text, or 0.
func escapedRune(text []byte) rune {
	if !bytes.HasPrefix(text, []byte(`\u`)) {
		return 0
	}
	code, _ := strconv.ParseUint(string(text[2:escapeBytes]), 16, 16) // json.Unmarshal has checked the digits
	return rune(code)
}

func (r *row) hasMore() bool { return len(r.values)+len(r.timestamps) > 0 }

// next returns the next sample.
func (r *row) next() (s sample, err error) {
	if len(r.values) == 0 || len(r.timestamps) == 0 {
		return s, errors.New("values and timestamps differ in length")
	}
	text := cutElement(&r.timestamps)
	s.t, err = strconv.ParseInt(string(text), 10, 64)
	if err != nil || s.t < 0 || s.t > maxTimestampMs {
		return s, fmt.Errorf("timestamp %.40q: want whole milliseconds since 1970, up to the year 9999", text)
	}
	if s.t >= minSeconds && s.t <= maxSeconds {
		return s, fmt.Errorf("timestamp %d seems to be in seconds; convert it to milliseconds", s.t)
	}
	s.v, err = parseValue(cutElement(&r.values))
	return s, err
}

// cutElement removes the first element of a list. It splits an element that contains a comma, but no such piece is valid.
func cutElement(list *[]byte) []byte {
	first, rest, _ := bytes.Cut(*list, []byte(","))
	*list = rest
	return bytes.TrimSpace(first)
}

func parseValue(text []byte) (float64, error) {
	switch string(text) {
	case "null", "NaN":
		return math.Float64frombits(value.StaleNaN), nil
	case `"NaN"`:
		return math.Float64frombits(value.NormalNaN), nil
	case `"Infinity"`:
		return math.Inf(1), nil
	case `"-Infinity"`:
		return math.Inf(-1), nil
	}
	v, err := strconv.ParseFloat(string(text), 64)
	if err != nil {
		return 0, fmt.Errorf(`value %#.40q: want a 64-bit number, null, "Infinity", "-Infinity" or "NaN"`, text)
	}
	return v, nil
}
