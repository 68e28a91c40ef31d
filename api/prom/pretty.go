package prom

import (
	"context"
	"strings"

	"github.com/prometheus/prometheus/promql/parser"
)

// maxLine is the length above which Prometheus' formatter splits an expression into lines.
const maxLine = 100

// pretty formats an expression as Expr.Pretty does, and changes it. Pretty prints each operand again for
// every operator above it, only to measure it, which takes minutes for a long chain. The result is
// incomplete if ctx ends.
func pretty(ctx context.Context, expr parser.Expr) string { return measured(ctx, expr).Pretty(0) }

// measuredExpr is an expression whose String is computed once. String is cut after maxLine bytes: a
// parent of that length is split, and then calls Pretty instead.
type measuredExpr struct {
	parser.Expr
	ctx  context.Context // of the request, which the expression does not outlive
	text string
}

func (e measuredExpr) String() string { return e.text }

func (e measuredExpr) Pretty(level int) string {
	if text := e.Expr.Pretty(level); e.ctx.Err() == nil {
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
