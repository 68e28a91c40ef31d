package prom

import (
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/tsdb"
)

// noteSelector records that a client has asked for a selector. A rule is recorded only in other tenants than its own,
// whose rule files show their reads.
func (q *query) noteSelector(ms []*labels.Matcher) {
	uses := q.api.cfg.MetricUses
	switch s := q.scope; {
	case s.forCopy || s.forRule && s.readsStoredLabels(ms):
	case s.all:
		uses.Note(tsdb.Key{}, ms)
	default:
		for _, t := range s.tenants(q.state) {
			if s.forRule && t.GetId() == s.tenant {
				continue
			}
			if s.grant == nil || allowsTenant(q.state, ms, t.GetId()) {
				uses.Note(tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}, ms)
			}
		}
	}
}

// allowsTenant reports whether a selector's matchers on the tenant label match a tenant.
func allowsTenant(st *state.State, ms []*labels.Matcher, id string) bool {
	for _, m := range ms {
		if m.Name == st.Settings().GetTenantLabel() && !m.Matches(id) {
			return false
		}
	}
	return true
}

// noteExpression records the selectors of an expression.
func (q *query) noteExpression(expr parser.Expr) {
	if q.scope.forRule && q.scope.grant == nil || q.api.cfg.MetricUses == nil {
		return
	}
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		switch n := node.(type) {
		case *parser.VectorSelector:
			q.noteSelector(n.LabelMatchers)
		case *parser.Call:
			if n.Func.Name == "info" { // reads this metric without a selector
				q.noteSelector([]*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "target_info")})
			}
		}
		return nil
	})
}
