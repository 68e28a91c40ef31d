// Package fold evaluates a selector, a range function and an aggregation in one pass over the series, on several cores.
//
// Goroutines decode the series and compute their values at all steps. They add those values to the groups in the order
// of the series, with the operations of Prometheus' engine. The results therefore equal the engine's in every bit, on
// any number of cores. A fold needs memory for groups × steps, where the engine needs it for series × steps.
package fold

import (
	"errors"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
)

// The reasons why the engine must evaluate a selector's samples.
var (
	ErrHistograms = errors.New("a series has histograms")
	ErrValues     = errors.New("a value causes a note, an overflow or an underflow")
	ErrLabels     = errors.New("series may collide once the function has dropped their type and unit")
)

// IsFunction reports whether a Plan may name a range function.
func IsFunction(name string) bool {
	return slices.Contains([]string{
		"rate", "increase", "irate", "delta", "idelta", "deriv", "sum_over_time", "avg_over_time", "min_over_time", "max_over_time",
		"count_over_time", "last_over_time", "present_over_time", "stddev_over_time", "stdvar_over_time",
	}, name)
}

// IsAggregation reports whether a Plan may name an aggregation.
func IsAggregation(op parser.ItemType) bool {
	return slices.Contains([]parser.ItemType{parser.SUM, parser.AVG, parser.COUNT, parser.GROUP, parser.MIN, parser.MAX, parser.TOPK, parser.BOTTOMK}, op)
}

// A Plan describes Aggregation by (Grouping) (K, Function(selector[Length])). It may lack either the function or the
// aggregation. With both, all series must have the same metric name.
type Plan struct {
	Function    string
	Aggregation parser.ItemType
	// Grouping is sorted. With Without, it also has the labels that the engine drops.
	Grouping []string
	Without  bool
	// K is the parameter of topk and bottomk, and otherwise 0.
	K int
	// Each step has a window of Length milliseconds, which is the lookback delta without a function. The first window ends
	// at First, inclusively.
	First, Interval, Length int64
	Steps                   int
}

// end returns the last time of a step's window.
func (p *Plan) end(step int) int64 { return p.First + int64(step)*p.Interval }

// covered returns the next inclusive range of times that the windows cover, which ends at or after t. After the last
// window, it starts at math.MaxInt64.
func (p *Plan) covered(t int64) (from, to int64) {
	last := p.end(p.Steps - 1)
	switch {
	case t > last:
		return math.MaxInt64, math.MaxInt64
	case p.Length >= p.Interval:
		return p.First - p.Length + 1, last
	}
	to = p.end(int((max(t-p.First, 0) + p.Interval - 1) / p.Interval))
	return to - p.Length + 1, to
}

// groupKey returns the engine's key of a series' group. It uses the buffer as scratch space.
func (p *Plan) groupKey(ls labels.Labels, buffer *[]byte) (key uint64) {
	if p.Without {
		key, *buffer = ls.HashWithoutLabels(*buffer, p.Grouping...)
	} else if len(p.Grouping) > 0 {
		key, *buffer = ls.HashForLabels(*buffer, p.Grouping...)
	}
	return key
}
