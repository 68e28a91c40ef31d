// Package pieces divides a range query into consecutive pieces, and joins their results.
package pieces

import (
	"cmp"
	"slices"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

// MinSteps is the length of the shortest piece. The engine treats a single step like an instant query.
const MinSteps = 2

// Steps are evenly spaced evaluation times, in Unix milliseconds.
type Steps struct {
	Start, Interval int64
	Count           int
}

// StepsOf returns the steps of a range query, truncated to milliseconds as in the engine. It returns false if there are
// fewer than MinSteps, or if the engine would overflow.
func StepsOf(start, end time.Time, interval time.Duration) (Steps, bool) {
	if interval < time.Millisecond || !IsOrdinaryTime(start) || !IsOrdinaryTime(end) {
		return Steps{}, false
	}
	s := Steps{Start: start.UnixMilli(), Interval: interval.Milliseconds()}
	s.Count = int((end.UnixMilli()-s.Start)/s.Interval) + 1
	return s, s.Count >= MinSteps
}

// IsOrdinaryTime reports whether the engine can represent a time, and its distance from other such times, in
// nanoseconds.
func IsOrdinaryTime(t time.Time) bool { return t.Year() >= 1900 && t.Year() <= 2150 }

// At returns the time of step i.
func (s Steps) At(i int) int64 { return s.Start + int64(i)*s.Interval }

// End returns the time of the last step.
func (s Steps) End() int64 { return s.At(s.Count - 1) }

// Overlap returns the number of steps that are also steps of other, which must have the same interval and phase.
func (s Steps) Overlap(other Steps) int {
	return int(max((min(s.End(), other.End())-max(s.Start, other.Start))/s.Interval+1, 0))
}

// Slice returns the steps with the indexes [from, to).
func (s Steps) Slice(from, to int) Steps { return Steps{s.At(from), s.Interval, to - from} }

// Obstacle names a part of an expression that makes its value at a step depend on the query's start or end. It
// returns "" if there is none, so that the query can run in pieces.
func Obstacle(expr parser.Expr) (name string) {
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		name = cmp.Or(name, obstacleIn(node))
		return nil
	})
	return name
}

func obstacleIn(node parser.Node) string {
	var at bool
	var duration *parser.DurationExpr
	switch n := node.(type) {
	case *parser.VectorSelector:
		at = n.Timestamp != nil || n.StartOrEnd != 0
		duration = n.OriginalOffsetExpr
	case *parser.MatrixSelector:
		duration = n.RangeExpr
	case *parser.SubqueryExpr:
		at = n.Timestamp != nil || n.StartOrEnd != 0
		duration = cmp.Or(n.OriginalOffsetExpr, n.RangeExpr, n.StepExpr)
	case *parser.Call:
		if n.Func.Experimental {
			return "the experimental function " + n.Func.Name
		}
	case *parser.AggregateExpr:
		if n.Op.IsExperimentalAggregator() {
			return "the experimental aggregation " + n.Op.String()
		}
	}
	switch {
	case at:
		return "the @ modifier"
	case duration != nil:
		return "a duration expression"
	}
	return ""
}

// HasSeams reports whether a subquery has steps between the ranges of two consecutive steps of the query. They change
// no value, but can cause notes, and the engine evaluates them only between the steps of one piece.
func HasSeams(expr parser.Expr, steps Steps) (found bool) {
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		if subquery, ok := node.(*parser.SubqueryExpr); ok && subquery.Range.Milliseconds() < steps.Interval {
			found = true
		}
		return nil
	})
	return found
}

// Reach is an inclusive range of the timestamps that a step reads, in milliseconds after the step's time.
type Reach struct{ From, To int64 }

// Reaches returns what the selectors of an expression read, in order. It joins reaches that are at most gap apart.
// The expression must have no Obstacle.
func Reaches(expr parser.Expr, lookback, gap time.Duration) (joined []Reach) {
	var all []Reach
	parser.Inspect(expr, func(node parser.Node, path []parser.Node) error {
		if selector, ok := node.(*parser.VectorSelector); ok {
			all = append(all, reachOf(selector, path, lookback))
		}
		return nil
	})
	slices.SortFunc(all, func(a, b Reach) int { return cmp.Compare(a.From, b.From) })
	for _, r := range all {
		if last := len(joined) - 1; last >= 0 && r.From <= joined[last].To+gap.Milliseconds() {
			joined[last].To = max(joined[last].To, r.To)
		} else {
			joined = append(joined, r)
		}
	}
	return joined
}

func reachOf(selector *parser.VectorSelector, path []parser.Node, lookback time.Duration) Reach {
	var alone parser.Expr = selector
	for _, parent := range slices.Backward(path) {
		switch p := parent.(type) {
		case *parser.MatrixSelector:
			alone = p
		case *parser.SubqueryExpr:
			alone = &parser.SubqueryExpr{Expr: alone, Range: p.Range, OriginalOffset: p.OriginalOffset}
		}
	}
	zero := time.UnixMilli(0)
	from, to := promql.FindMinMaxTime(&parser.EvalStmt{Expr: alone, Start: zero, End: zero, LookbackDelta: lookback})
	return Reach{from, to}
}
