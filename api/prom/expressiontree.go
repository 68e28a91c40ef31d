package prom

import (
	"maps"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
)

// tree is the JSON form of an expression, with the same fields as Prometheus' parse_query endpoint.
// The Prometheus documentation has an example, and query editors rely on this format.
type tree map[string]any

// with adds the given fields to t and returns t.
func (t tree) with(more tree) tree {
	maps.Copy(t, more)
	return t
}

// treeOf returns the JSON tree of an expression, or nil if expr is nil.
func treeOf(expr parser.Expr) any {
	switch e := expr.(type) {
	case *parser.NumberLiteral:
		return tree{"type": "numberLiteral", "val": numberText(e.Val)}
	case *parser.StringLiteral:
		return tree{"type": "stringLiteral", "val": e.Val}
	case *parser.ParenExpr:
		return tree{"type": "parenExpr", "expr": treeOf(e.Expr)}
	case *parser.UnaryExpr:
		return tree{"type": "unaryExpr", "op": e.Op.String(), "expr": treeOf(e.Expr)}
	case *parser.BinaryExpr:
		return tree{
			"type": "binaryExpr", "op": e.Op.String(), "bool": e.ReturnBool,
			"lhs": treeOf(e.LHS), "rhs": treeOf(e.RHS), "matching": matchingTree(e.VectorMatching),
		}
	case *parser.AggregateExpr:
		return tree{
			"type": "aggregation", "op": e.Op.String(), "expr": treeOf(e.Expr), "param": treeOf(e.Param),
			"grouping": names(e.Grouping), "without": e.Without,
		}
	case *parser.Call:
		args := make([]any, len(e.Args))
		for i, arg := range e.Args {
			args[i] = treeOf(arg)
		}
		f := tree{"name": e.Func.Name, "argTypes": e.Func.ArgTypes, "variadic": e.Func.Variadic, "returnType": e.Func.ReturnType}
		return tree{"type": "call", "func": f, "args": args}
	case *parser.VectorSelector:
		return tree{"type": "vectorSelector"}.with(selectorTree(e))
	case *parser.MatrixSelector:
		selector, _ := e.VectorSelector.(*parser.VectorSelector) // the parser never produces another type here
		return tree{"type": "matrixSelector"}.with(selectorTree(selector)).with(lengthTree("range", e.Range, e.RangeExpr))
	case *parser.SubqueryExpr:
		return tree{"type": "subquery", "expr": treeOf(e.Expr)}.with(atModifierTree(e.Timestamp, e.StartOrEnd)).
			with(lengthTree("range", e.Range, e.RangeExpr)).with(lengthTree("step", e.Step, e.StepExpr)).
			with(lengthTree("offset", e.OriginalOffset, e.OriginalOffsetExpr))
	case *parser.DurationExpr:
		return durationTree(e)
	default:
		return nil
	}
}

func selectorTree(s *parser.VectorSelector) tree {
	matchers := make([]tree, len(s.LabelMatchers))
	for i, m := range s.LabelMatchers {
		matchers[i] = matcherTree(m)
	}
	return tree{"name": s.Name, "matchers": matchers, "anchored": s.Anchored, "smoothed": s.Smoothed}.
		with(atModifierTree(s.Timestamp, s.StartOrEnd)).with(lengthTree("offset", s.OriginalOffset, s.OriginalOffsetExpr))
}

func matcherTree(m *labels.Matcher) tree {
	return tree{"name": m.Name, "type": m.Type.String(), "value": m.Value}
}

func matchingTree(m *parser.VectorMatching) any {
	if m == nil {
		return nil
	}
	return tree{
		"card": m.Card.String(), "labels": names(m.MatchingLabels), "on": m.On, "include": names(m.Include),
		"fillValues": tree{"lhs": m.FillValues.LHS, "rhs": m.FillValues.RHS},
	}
}

// atModifierTree returns the JSON fields for the @ modifier of a selector or subquery.
func atModifierTree(at *int64, edge parser.ItemType) tree {
	out := tree{"timestamp": at, "startOrEnd": nil}
	if edge != 0 {
		out["startOrEnd"] = edge.String()
	}
	return out
}

// lengthTree returns the JSON fields for a duration: its value in milliseconds, and the expression
// that computes it.
func lengthTree(name string, d time.Duration, by *parser.DurationExpr) tree {
	return tree{name: d.Milliseconds(), name + "Expr": durationTree(by)}
}

func durationTree(d *parser.DurationExpr) any {
	if d == nil {
		return nil
	}
	return tree{"type": "durationExpr", "op": d.Op.String(), "lhs": durationOperand(d.LHS), "rhs": durationOperand(d.RHS), "wrapped": d.Wrapped}
}

// durationOperand is like treeOf, but also records whether a number literal was written as a
// duration.
func durationOperand(expr parser.Expr) any {
	if n, ok := expr.(*parser.NumberLiteral); ok {
		return tree{"type": "numberLiteral", "val": numberText(n.Val), "duration": n.Duration}
	}
	return treeOf(expr)
}

func numberText(n float64) string { return strconv.FormatFloat(n, 'f', -1, 64) }

// names returns a non-nil copy of list, so that an empty list encodes as [] instead of null.
func names(list []string) []string { return append([]string{}, list...) }
