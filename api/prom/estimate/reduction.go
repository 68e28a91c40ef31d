package estimate

import "github.com/prometheus/prometheus/promql/parser"

// A Reduction describes the parts of a selector's series on which the result of an instant query
// depends. The storage may drop the rest, if distinct series stay distinct and keep their order.
type Reduction struct {
	// Labels holds the sorted names of the needed labels, apart from the metric's name, type and unit.
	Labels []string
	// LastSample is true if only the newest sample in the selected range is needed.
	LastSample bool
}

// CanReduce reports whether Reduce has an effect on the statement that was passed to Start.
func (m *Meter) CanReduce() bool { return m.hasReductions && !m.hasSteps }

// findReduction records the reduction of a compiled aggregation's input, if that is a selector or a
// function of a range selector.
func (m *Meter) findReduction(e *parser.AggregateExpr, by *grouping) {
	switch e.Op {
	case parser.SUM, parser.AVG, parser.COUNT, parser.GROUP, parser.MIN, parser.MAX, parser.STDDEV, parser.STDVAR, parser.QUANTILE:
	default:
		return
	}
	selector, instant := e.Expr.(*parser.VectorSelector)
	if call, ok := e.Expr.(*parser.Call); ok {
		for _, arg := range call.Args {
			if matrix, ok := arg.(*parser.MatrixSelector); ok {
				selector = matrix.VectorSelector.(*parser.VectorSelector)
			}
		}
	}
	if selector == nil || by.without {
		return
	}
	m.selectors[selector].reduction = &Reduction{Labels: by.names, LastSample: instant && !selector.Smoothed}
	m.hasReductions = true
}
