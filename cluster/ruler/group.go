package ruler

import (
	"log/slog"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
)

const alertsMetric, forStateMetric = "ALERTS", "ALERTS_FOR_STATE"

// A group is one version of a rule group, with the state of its rules.
type group struct {
	Definition
	options     state.RuleOptions
	externalURL *url.URL
	phase       int64 // evaluations are due this many milliseconds after each multiple of the interval
	rules       []*rule
	// batches divides the rules, in order, so that none reads the results of an earlier rule in its batch.
	batches [][]*rule
	// reads holds the metric names that the expressions select by equality.
	reads map[string]bool
	// ended holds the series of removed rules, until they have their stale markers.
	ended []labels.Labels
}

// expressionText stands in for a parsed expression, of which a rules.Rule needs only the text. Parsed regular
// expressions can be large.
type expressionText struct {
	parser.Expr
	text string
}

func (e expressionText) String() string { return e.text }

func newGroup(d Definition, options state.RuleOptions, m *memory) *group {
	d.Spec = new(*d.Spec) // a pointer into the file would keep all groups of this version in memory
	g := &group{Definition: d, options: options, externalURL: &url.URL{}, reads: map[string]bool{}}
	if parsed, err := url.Parse(options.ExternalURL); err == nil {
		g.externalURL = parsed
	}
	for _, spec := range d.Spec.Rules {
		expr, err := expressions.ParseExpr(spec.Expr)
		var selectors []selector
		if err == nil { // otherwise each query reports the error
			spec.Expr = expr.String()
			selectors = selectorsOf(expr)
		}
		r := g.newRule(spec)
		for _, s := range selectors {
			g.reads[s.name()] = s.name() != ""
			r.readsSamples = true
			r.readsHistory = r.readsHistory || s.reach > maxFastReach
		}
		r.held = &holding{memory: m, tenant: d.Tenant}
		last := len(g.batches) - 1
		if last < 0 || r.cost.Queries || slices.ContainsFunc(g.batches[last], func(earlier *rule) bool { return earlier.isReadBy(selectors) }) {
			g.batches = append(g.batches, nil)
			last++
		}
		g.batches[last] = append(g.batches[last], r)
		g.rules = append(g.rules, r)
	}
	g.phase = g.asPrometheus().EvalTimestamp(0).UnixMilli()
	return g
}

func (g *group) newRule(spec rulefmt.Rule) *rule {
	r := &rule{spec: spec}
	ls := rules.FromMaps(g.Spec.Labels, spec.Labels)
	if spec.Alert == "" {
		r.Rule = rules.NewRecordingRule(spec.Record, expressionText{text: spec.Expr}, ls)
		return r
	}
	r.cost, r.invalid = rulefile.TemplateCost(ls.Map(), spec.Annotations)
	r.alerting = g.newAlertingRule(spec)
	r.Rule = r.alerting
	r.isNew = true
	return r
}

func (g *group) newAlertingRule(spec rulefmt.Rule) *rules.AlertingRule {
	const restored = true // otherwise the rule returns no ALERTS series
	return rules.NewAlertingRule(spec.Alert, expressionText{text: spec.Expr}, time.Duration(spec.For), time.Duration(spec.KeepFiringFor),
		rules.FromMaps(g.Spec.Labels, spec.Labels), labels.FromMap(spec.Annotations), labels.FromMap(g.options.ExternalLabels), g.options.ExternalURL,
		restored, slog.New(slog.DiscardHandler))
}

// isReadBy reports whether one of the selectors may match a result of the rule.
func (r *rule) isReadBy(selectors []selector) bool {
	names := []string{r.Name()}
	if r.alerting != nil {
		names = []string{alertsMetric, forStateMetric}
	}
	return slices.ContainsFunc(selectors, func(s selector) bool { return slices.ContainsFunc(names, s.matchesName) })
}

// asPrometheus returns a rules.Group that shares the group's rules. The tenant is part of its file name, so that
// equal files are evaluated at different times.
func (g *group) asPrometheus() *rules.Group {
	options := rules.GroupOptions{Name: g.Group, File: g.Tenant + "/" + g.Namespace, Interval: g.Interval()}
	for _, r := range g.rules {
		options.Rules = append(options.Rules, r.Rule)
	}
	return rules.NewGroup(options)
}

// after returns the first evaluation time that is later than t.
func (g *group) after(t time.Time) time.Time {
	interval := g.Interval().Milliseconds()
	steps := (t.UnixMilli()-g.phase)/interval + 1
	return time.UnixMilli(g.phase + steps*interval).UTC()
}

// stepAt returns the evaluation at the given time.
func (g *group) stepAt(at time.Time) step { return step{at, at.Add(-g.QueryOffset())} }

// stepsBetween returns the evaluations in (from, to].
func (g *group) stepsBetween(from, to time.Time) (steps []step) {
	for at := g.after(from); !at.After(to); at = g.after(at) {
		steps = append(steps, g.stepAt(at))
	}
	return steps
}

// matches reports whether the group was built from an equal definition.
func (g *group) matches(d Definition, options state.RuleOptions) bool {
	return reflect.DeepEqual(g.Spec, d.Spec) && g.options.ExternalURL == options.ExternalURL && maps.Equal(g.options.ExternalLabels, options.ExternalLabels)
}

// inherit moves the state from the group's previous version. Rules are matched like in Group.CopyState: by name and
// labels, and then in order.
func (g *group) inherit(old *group) {
	g.asPrometheus().CopyState(old.asPrometheus())
	left := slices.Clone(old.rules)
	for _, r := range g.rules {
		i := slices.IndexFunc(left, func(o *rule) bool { return o.Name() == r.Name() && labels.Equal(o.Labels(), r.Labels()) })
		if i >= 0 {
			r.ruleState = left[i].ruleState
			left = slices.Delete(left, i, i+1)
		}
	}
	g.ended = old.ended
	for _, r := range left {
		g.ended = slices.AppendSeq(g.ended, maps.Values(r.series))
		r.held.set(0)
	}
}
