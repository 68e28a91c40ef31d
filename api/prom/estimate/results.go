package estimate

import (
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

// results lists the series of a range selector for which the storage has evaluated the surrounding function. Such a
// series has the function's value at the end of each window, or no sample at that time.
type results struct {
	matrix   *parser.MatrixSelector
	selector *parser.VectorSelector
	series   map[labels.Labels]bool
	hasAll   bool // whether all series hold results, and none is listed
}

// newResults returns nil unless the compiled argument of a function is a range selector whose windows follow from its
// select hints.
func (m *Meter) newResults(arg parser.Expr, w window) *results {
	matrix, ok := arg.(*parser.MatrixSelector)
	if !ok {
		return nil
	}
	selector := matrix.VectorSelector.(*parser.VectorSelector)
	if matrix.Range%time.Millisecond != 0 || !m.hasExactWindows(selector, w) {
		return nil
	}
	r := &results{matrix: matrix, selector: selector}
	m.selectors[selector].results = r
	return r
}

// hasExactWindows reports whether the times at which the engine reads a selector follow from its select hints.
func (m *Meter) hasExactWindows(s *parser.VectorSelector, w window) bool {
	isPlain := !s.Anchored && !s.Smoothed && s.OriginalOffset%time.Millisecond == 0
	return isPlain && m.hasExactTimes && !w.inexact && (!w.inner || s.Timestamp == nil)
}

// AcceptsResults reports whether the storage may evaluate the range function around the selector, whose first window
// starts with the selected times.
func (s Selector) AcceptsResults() bool {
	return s.meter != nil && s.selection.results != nil && !s.selection.window.inner
}

// MarkResults tells the range function around the selector that the samples of a series are its results.
func (s Selector) MarkResults(ls labels.Labels) {
	r := s.selection.results
	if r.series == nil {
		r.series = map[labels.Labels]bool{}
	}
	r.series[ls] = true
}

// has reports whether the argument of a range function holds results. It returns false for a nil list.
func (r *results) has(m promql.Matrix) bool {
	return r != nil && (r.hasAll || len(r.series) > 0 && r.series[m[0].Metric])
}

// pass returns the result for the window that the engine evaluates.
func (r *results) pass(window promql.Series, h *promql.EvalNodeHelper) promql.Vector {
	last := window.Floats[len(window.Floats)-1]
	isFixed := r.selector.Timestamp != nil // all steps have the same window
	if !isFixed && last.T != h.Ts-r.selector.Offset.Milliseconds() {
		return h.Out
	}
	return append(h.Out, promql.Sample{F: last.F})
}
