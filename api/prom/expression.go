package prom

import (
	"context"
	"fmt"
	"net/http"

	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/cluster/state"
)

// parse parses the `query` parameter. Experimental functions and aggregations are allowed only if
// the tenant has query.experimental_functions enabled.
func (a *API) parse(q *query, r *http.Request) (parser.Expr, error) {
	text, s := r.FormValue("query"), q.scope
	if err := querylimit.AddExpressions(&q.patterns, text); err != nil {
		return nil, badParam("query", err)
	}
	expr, err := a.parser.ParseExpr(text)
	if err == nil {
		return expr, nil
	}
	if expr, experimental := a.experimentalParser.ParseExpr(text); experimental == nil {
		if err = checkExperimental(q.state, s); err == nil {
			return expr, nil
		}
	}
	return nil, badParam("query", err)
}

// checkExperimental returns an error unless each tenant in the scope allows experimental functions.
func checkExperimental(st *state.State, s scope) error {
	for _, id := range s.configured(st) {
		if st.TenantConfig(st.Tenant(id)).ExperimentalFunctions {
			continue
		}
		name := "tenant " + id
		command := "muster tenant set " + id + " --experimental-functions"
		if s.all {
			name = "the setting for all tenants"
			command = "muster settings set tenant_defaults.query.experimental_functions=true"
		}
		return fmt.Errorf("it uses an experimental function, which %s does not allow: an operator can enable such functions with `%s`", name, command)
	}
	return nil
}

// treeNodeCost is the memory in bytes that one expression node needs as a tree plus JSON, or as
// indented text.
const treeNodeCost = 2 << 10

// parseToPrint parses the `query` parameter and reserves the memory needed to print the expression.
func (a *API) parseToPrint(q *query, r *http.Request) (parser.Expr, error) {
	expr, err := a.parse(q, r)
	if err != nil {
		return nil, err
	}
	cost := 16 * len(r.FormValue("query"))
	parser.Inspect(expr, func(_ parser.Node, path []parser.Node) error {
		cost += treeNodeCost + 8*len(path)
		return nil
	})
	return expr, q.charge(int64(cost))
}

func (a *API) formatQuery(ctx context.Context, q *query, r *http.Request) (*response, error) {
	expr, err := a.parseToPrint(q, r)
	if err != nil {
		return nil, err
	}
	return &response{data: pretty(ctx, expr)}, ctx.Err()
}

func (a *API) parseQuery(_ context.Context, q *query, r *http.Request) (*response, error) {
	expr, err := a.parseToPrint(q, r)
	if err != nil {
		return nil, err
	}
	return &response{data: treeOf(expr)}, nil
}
