package fold

import (
	"math"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/kahansum"
)

// A cell is the state of a group at one step.
type cell struct {
	count, value float64
	rest         float64 // the compensation of a sum
}

const cellBytes = 24

// addTo adds a series' values to the cells of its group, as the engine does.
func addTo(cells []cell, op parser.ItemType, values []stepValue) {
	for _, v := range values {
		c := &cells[v.step]
		c.count++
		switch {
		case c.count == 1:
			c.value = v.value
		case op == parser.SUM || op == parser.AVG:
			c.value, c.rest = kahansum.Inc(v.value, c.value, c.rest)
		case math.IsNaN(c.value), op == parser.MAX && c.value < v.value, op == parser.MIN && c.value > v.value:
			c.value = v.value
		}
	}
}

// result returns the engine's value for a cell that is not empty. It reports false for an average that the engine
// computes in another way after an overflow, and for the average -0, which would not pass through the engine.
func (c cell) result(op parser.ItemType) (float64, bool) {
	switch op {
	case parser.SUM:
		return c.value + c.rest, true
	case parser.AVG:
		mean := c.value/c.count + c.rest/c.count
		return mean, !math.IsInf(c.value, 0) && !math.IsNaN(c.value) && (mean != 0 || !math.Signbit(mean))
	case parser.MIN, parser.MAX:
		return c.value, true
	default:
		return c.count, true
	}
}

// keepCandidates returns the values that may enter the engine's heap for topk, or for bottomk if sign is -1. The
// engine ignores all others, so it chooses and orders equal values as if it had seen them. For each step, best has the k
// greatest signed values so far in ascending order, and -Inf for NaN or an empty place.
func keepCandidates(best []float64, k int, sign float64, values []stepValue) []stepValue {
	kept := values[:0]
	for _, v := range values {
		top, signed := best[v.step*k:(v.step+1)*k], sign*v.value
		if signed > top[0] || math.IsInf(top[0], -1) {
			kept = append(kept, v)
		}
		for i := 0; i < k && signed > top[i]; i++ {
			if i > 0 {
				top[i-1] = top[i]
			}
			top[i] = signed
		}
	}
	return kept
}
