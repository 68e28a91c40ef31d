package prom

import (
	"context"
	"strings"

	"github.com/prometheus/prometheus/promql/parser"
)

// maxLine is the length above which Prometheus' formatter splits an expression into lines.
const maxLine = 100

// pretty formats an expression like Expr.Pretty, and modifies expr in the process. Expr.Pretty
// prints each operand again for every operator above it just to measure its length, which takes
// minutes for a long operator chain. The result is incomplete if ctx is canceled.
func pretty(ctx context.Context, expr parser.Expr) string { return measured(ctx, expr).Pretty(0) }

// measuredExpr is an expression with a cached String result. The string is truncated just past
// maxLine bytes, because a parent that long is split into lines and calls Pretty instead.
type measuredExpr struct {
	parser.Expr
	ctx  context.Context // request context, which outlives the expression
	text string
}

func (e measuredExpr) String() string { return e.text }

func (e measuredExpr) Pretty(level int) string {
	text := e.Expr.Pretty(level)
	if e.ctx.Err() == nil {
		return text
	}
	return ""
}

func measured(ctx context.Context, expr parser.Expr) parser.Expr {
	switch e := expr.(type) {
	case *parser.BinaryExpr:
		e.LHS, e.RHS = measured(ctx, e.LHS), measured(ctx, e.RHS)
	case *parser.UnaryExpr:
		e.Expr = measured(ctx, e.Expr)
	case *parser.ParenExpr:
		e.Expr = measured(ctx, e.Expr)
	case *parser.SubqueryExpr:
		e.Expr = measured(ctx, e.Expr)
	case *parser.AggregateExpr:
		e.Expr, e.Param = measured(ctx, e.Expr), measured(ctx, e.Param)
	case *parser.Call:
		for i, arg := range e.Args {
			e.Args[i] = measured(ctx, arg)
		}
	default:
		return expr
	}
	text := expr.String()
	if len(text) > maxLine {
		text = strings.Clone(text[:maxLine+1])
	}
	return measuredExpr{expr, ctx, text}
}
