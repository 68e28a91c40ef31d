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
var counterFunctions = []string{"rate", "irate", "increase", "resets", "delta", "idelta", "deriv"}

// CounterFunction returns a function that reads the samples of a selector, or results made from them, as running
// totals, or "". path holds the selector's ancestors.
func CounterFunction(path []parser.Node) string {
	for _, node := range path {
		if call, ok := node.(*parser.Call); ok && slices.Contains(counterFunctions, call.Func.Name) {
			return call.Func.Name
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
