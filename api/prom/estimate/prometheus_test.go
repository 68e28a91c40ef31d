package estimate

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// The query memory estimate matches each Select call to a selector by position. The PromQL engine
// must therefore call Select once per selector, including repeated selectors, in the order of
// parser.Inspect.
func TestPrometheusSelectOrder(t *testing.T) {
	var selected []string
	source := &storage.MockQueryable{MockQuerier: &storage.MockQuerier{
		SelectMockFunction: func(_ bool, _ *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
			selected = append(selected, ms[0].Value)
			return storage.EmptySeriesSet()
		},
	}}
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1000, Timeout: time.Minute})
	defer engine.Close()
	query, err := engine.NewInstantQuery(t.Context(), source, nil, `quantile(scalar(a), rate(b[5m])) / max_over_time((c + a)[10m:1m]) or -d`, time.Unix(3600, 0))
	require.NoError(t, err)
	defer query.Close()
	stmt, ok := query.Statement().(*parser.EvalStmt)
	require.True(t, ok)
	var want []string
	parser.Inspect(stmt.Expr, func(node parser.Node, _ []parser.Node) error {
		if s, ok := node.(*parser.VectorSelector); ok {
			want = append(want, s.Name)
		}
		return nil
	})
	require.Len(t, want, 5)

	require.NoError(t, query.Exec(t.Context()).Err)
	require.Equal(t, want, selected)
}

// To cancel and meter PromQL functions, this package hides a pointer to the query in the spare
// capacity of a call's argument slice. The engine must therefore look functions up in
// promql.FunctionCalls, pass them that same slice, and return an error with which they panic.
func TestPrometheusFunctionHooks(t *testing.T) {
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1000, Timeout: time.Minute})
	defer engine.Close()
	source := &storage.MockQueryable{MockQuerier: storage.NoopQuerier()}
	query, err := engine.NewInstantQuery(t.Context(), source, nil, `sum_over_time(vector(time())[5m:1m])`, time.Unix(3600, 0))
	require.NoError(t, err)
	defer query.Close()
	stmt, ok := query.Statement().(*parser.EvalStmt)
	require.True(t, ok)
	call, ok := stmt.Expr.(*parser.Call)
	require.True(t, ok)
	subquery, ok := call.Args[0].(*parser.SubqueryExpr)
	require.True(t, ok)

	// Cancel only the context that the wrapped functions check, so that the engine cannot notice
	// the cancellation itself.
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	m, observed := &Meter{ctx: ctx}, 0
	attach(call, &hook{meter: m})
	m.probe(&subquery.Expr, func(promql.Sample) float64 { observed++; return 0 })

	require.ErrorIs(t, query.Exec(t.Context()).Err, context.Canceled)
	require.Equal(t, 5, observed, "the probe must see every step of the subquery")
}
