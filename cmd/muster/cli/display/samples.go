package display

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
)

// Vector prints the result of an instant query to the out writer. If the result is empty, it prints
// "no series" to the notes writer instead.
func Vector(out, notes io.Writer, raw json.RawMessage) error {
	var v model.Vector
	if err := json.Unmarshal(raw, &v); err != nil {
		return err
	}
	for _, e := range v {
		text := e.Value.String()
		if e.Histogram != nil {
			text = histogramText(e.Histogram)
		}
		fmt.Fprintf(out, "%s  %s\n", Series(e.Metric), text)
	}
	if len(v) == 0 {
		fmt.Fprintf(notes, "no series\n")
	}
	return nil
}

// Matrix prints the result of a range query.
func Matrix(out, notes io.Writer, raw json.RawMessage) error {
	var m model.Matrix
	if err := json.Unmarshal(raw, &m); err != nil {
		return err
	}
	for _, e := range m {
		fmt.Fprintf(out, "%s\n", Series(e.Metric))
		points := map[model.Time]string{} // a series has at most one float or histogram per timestamp
		for _, p := range e.Values {
			points[p.Timestamp] = p.Value.String()
		}
		for _, p := range e.Histograms {
			points[p.Timestamp] = histogramText(p.Histogram)
		}
		for _, at := range slices.Sorted(maps.Keys(points)) {
			fmt.Fprintf(out, "  %s  %s\n", at.Time().UTC().Format(time.RFC3339), points[at])
		}
	}
	if len(m) == 0 {
		fmt.Fprintf(notes, "no series\n")
	}
	return nil
}

// histogramText formats a native histogram on one line, in PromQL notation.
func histogramText(h *model.SampleHistogram) string {
	text := fmt.Sprintf("{count:%v, sum:%v", h.Count, h.Sum)
	for _, bucket := range h.Buckets {
		text += ", " + bucket.String()
	}
	return text + "}"
}

// Series formats a label set in PromQL notation: up{job="a"}, or {"a b", "c d"="e"} if names need
// quoting.
func Series[K, V ~string](metric map[K]V) string {
	var labels []string
	name := string(metric[model.MetricNameLabel])
	if quoted := quoteName(name); quoted != name {
		labels, name = append(labels, quoted), ""
	}
	for _, label := range slices.Sorted(maps.Keys(metric)) {
		if label != model.MetricNameLabel {
			labels = append(labels, fmt.Sprintf("%s=%q", quoteName(string(label)), metric[label]))
		}
	}
	return fmt.Sprintf("%s{%s}", name, strings.Join(labels, ", "))
}

func quoteName(name string) string {
	if quoted := strconv.Quote(name); len(quoted) != len(name)+2 || strings.ContainsAny(name, " {}=,") {
		return quoted
	}
	return name
}
