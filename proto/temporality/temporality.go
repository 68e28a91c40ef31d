// Package temporality defines the label that marks the series of OTLP deltas, and finds the selectors that must not
// read them.
package temporality

import (
	"fmt"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
)

// The label and its value.
const (
	Label = "__temporality__"
	Delta = "delta"
)

// counterFunctions lists the functions that read samples as running totals.
var counterFunctions = []string{"rate", "irate", "increase", "resets"}

// CounterFunction returns the function that reads a selector's samples as running totals, or "". path holds the
// selector's ancestors. Only the innermost range function counts, because its results are no deltas.
func CounterFunction(path []parser.Node) string {
	for _, node := range slices.Backward(path) {
		call, ok := node.(*parser.Call)
		switch {
		case !ok:
		case slices.Contains(counterFunctions, call.Func.Name):
			return call.Func.Name
		case call.Func.Name == "last_over_time": // returns the samples unchanged
		case slices.Contains(call.Func.ArgTypes, parser.ValueTypeMatrix):
			return ""
		}
	}
	return ""
}

// Check returns an error if a series holds deltas, and function, a result of CounterFunction, is not "".
func Check(function string, series labels.Labels) error {
	if function == "" || series.Get(Label) != Delta {
		return nil
	}
	return fmt.Errorf("%s would be wrong for %.200q, whose samples are OTLP deltas: use sum_over_time for the increase, and divide it by the range's seconds for a rate; "+
		`or select only cumulative series with %s=""`, function, series.Get(model.MetricNameLabel), Label)
}
