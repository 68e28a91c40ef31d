package ruler

import (
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

// infoMetric is the metric that info() reads by default.
const infoMetric = "target_info"

// A Read is one selector of a rule's expression.
type Read struct {
	Matchers []*labels.Matcher
	// Reach is the greatest age of the samples that it reads, unless it has an @ modifier.
	Reach time.Duration
	// Offset is the least age of these samples. It is negative if they can be later than the evaluation.
	Offset time.Duration
	// AtMs is the timestamp in an @ modifier, from which both ages then count, or nil.
	AtMs *int64
}

// ReadsOf returns the selectors of an expression, or nil if that is invalid. They include the metric that info() reads by default.
func ReadsOf(text string) (all []Read) {
	expr, err := expressions.ParseExpr(text)
	if err != nil {
		return nil
	}
	_, _ = promql.PreprocessExpr(expr, time.Time{}, time.Time{}, 0) // resolves durations such as [1m + step()]; an error fails every evaluation
	parser.Inspect(expr, nameInfoMetric)
	var reach time.Duration
	for _, s := range selectorsOf(expr) {
		if !s.inRange {
			s.reach += lookback
		}
		reach = max(reach, s.reach)
		all = append(all, Read{Matchers: s.matchers, Reach: s.reach, Offset: s.shift, AtMs: s.at})
	}
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		if call, ok := node.(*parser.Call); ok && call.Func.Name == "info" {
			all = append(all, Read{Matchers: []*labels.Matcher{oneOf(model.MetricNameLabel, infoMetric)}, Reach: reach})
		}
		return nil
	})
	return all
}

// nameInfoMetric adds the default name to the second argument of info(), which would otherwise seem to select any metric.
func nameInfoMetric(node parser.Node, _ []parser.Node) error {
	call, ok := node.(*parser.Call)
	if !ok || call.Func.Name != "info" || len(call.Args) < 2 {
		return nil
	}
	data, ok := call.Args[1].(*parser.VectorSelector)
	if ok && !slices.ContainsFunc(data.LabelMatchers, func(m *labels.Matcher) bool { return m.Name == model.MetricNameLabel }) {
		data.LabelMatchers = append(data.LabelMatchers, oneOf(model.MetricNameLabel, infoMetric))
	}
	return nil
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
