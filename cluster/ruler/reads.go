package ruler

import (
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
)

// A Read is one selector of a rule's expression.
type Read struct {
	Matchers []*labels.Matcher
	// Reach is the greatest age of the samples that it reads, unless it has an @ modifier.
	Reach time.Duration
}

// ReadsOf returns the selectors of an expression, or nil if that is invalid. They include the metric that info() reads by default.
func ReadsOf(text string) (all []Read) {
	expr, err := expressions.ParseExpr(text)
	if err != nil {
		return nil
	}
	var reach time.Duration
	for _, s := range selectorsOf(expr) {
		if !s.inRange {
			s.reach += lookback
		}
		reach = max(reach, s.reach)
		all = append(all, Read{s.matchers, s.reach})
	}
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		if call, ok := node.(*parser.Call); ok && call.Func.Name == "info" {
			all = append(all, Read{[]*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "target_info")}, reach})
		}
		return nil
	})
	return all
}

// ReadsRange reports whether the selector reads further back than an instant selector.
func (r Read) ReadsRange() bool { return r.Reach > lookback }

// MatchesName reports whether the selector may match a series with the given metric name.
func (r Read) MatchesName(name string) bool { return selector{matchers: r.Matchers}.matchesName(name) }

// Name returns the metric name that the selector requires, or "".
func (r Read) Name() string { return selector{matchers: r.Matchers}.name() }

// SampleTimeFrom returns the first timestamp of the group's results that is at least ms. Both are Unix milliseconds.
func (d Definition) SampleTimeFrom(ms int64) int64 {
	interval := d.Interval().Milliseconds()
	first := (&group{Definition: d}).asPrometheus().EvalTimestamp(0).Add(-d.QueryOffset()).UnixMilli()
	return ms + ((first-ms)%interval+interval)%interval
}
