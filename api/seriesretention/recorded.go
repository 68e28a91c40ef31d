package seriesretention

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxNamedRules limits the recording rules that one warning names.
const maxNamedRules = 50

// unlistedSeries is a series that no list names. An entry that matches it is a catch-all, like {__name__!~".+:.+"}.
var unlistedSeries = labels.FromStrings(model.MetricNameLabel, "unlisted_metric")

// SeriesCounts has, for each entry of a list, the number of stored series by metric name. A last element may hold the
// series that match no entry.
type SeriesCounts []map[string]int64

// Caught names the recording rules whose results fall to a catch-all. The names are sorted and unique.
type Caught struct {
	// Certain are the rules with such results. For the Possible rules, the labels of their inputs decide.
	Certain, Possible []string
}

// CaughtRules returns, for each entry, the recording rules whose results it keeps as a catch-all for a shorter time
// than other series stay. The stored series, which may be nil, decide the rules that their expressions leave open.
func (p Policy) CaughtRules(files []*clusterpb.RuleFile, stored SeriesCounts) []Caught {
	caught := make([]Caught, len(p.entries)-1)
	longest := p.longestOfAll()
	for name, selector := range p.results(files) {
		candidates := p.candidates(selector)
		i := candidates[len(candidates)-1]
		if p.entries[i].Keep >= longest || p.entries[i:].FirstMatch(unlistedSeries) != 0 {
			continue
		}
		switch {
		case p.longest(selector) == p.entries[i].Keep, i < len(stored) && stored[i][name] > 0:
			caught[i].Certain = append(caught[i].Certain, name)
		case !slices.ContainsFunc(stored, func(series map[string]int64) bool { return series[name] > 0 }):
			caught[i].Possible = append(caught[i].Possible, name)
		}
	}
	for i, c := range caught {
		certain := slices.Compact(slices.Sorted(slices.Values(c.Certain)))
		possible := slices.DeleteFunc(c.Possible, func(name string) bool {
			_, found := slices.BinarySearch(certain, name)
			return found
		})
		caught[i] = Caught{certain, slices.Compact(slices.Sorted(slices.Values(possible)))}
	}
	return caught
}

// longestOfAll returns the longest keep that applies to any series.
func (p Policy) longestOfAll() time.Duration {
	return p.longest([]*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+")})
}

// CaughtWarnings describes a result of CaughtRules.
func (p Policy) CaughtWarnings(caught []Caught) (warnings []string) {
	add := func(i int, names []string, results string) {
		if len(names) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s keeps %s for only %s, while other series stay for %s: %s; to keep them longer, match them in an earlier entry of the list",
				state.RetentionEntryField(i), results, keepText(p.entries[i].Keep), keepText(p.longestOfAll()), ruleNames(names)))
		}
	}
	for i, c := range caught {
		add(i, c.Certain, "the results of these recording rules")
		add(i, c.Possible, "any results of these recording rules that lack the labels of an earlier entry")
	}
	return warnings
}

// ChangedRuleWarnings names the recording rules whose results are kept for a shorter time after a change of the files.
func (p Policy) ChangedRuleWarnings(before, after []*clusterpb.RuleFile) []string {
	was := p.keepByName(before)
	var names []string
	for name, keep := range p.keepByName(after) {
		if keep < was[name] {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	return []string{"this change of their labels moves the results of these recording rules to a shorter entry of series_retention: " +
		ruleNames(names) + "; to keep them as long as before, adapt the list"}
}

// keepByName returns the longest keep that may apply to each recorded metric.
func (p Policy) keepByName(files []*clusterpb.RuleFile) map[string]time.Duration {
	keeps := map[string]time.Duration{}
	for name, selector := range p.results(files) {
		keeps[name] = max(keeps[name], p.longest(selector))
	}
	return keeps
}

func ruleNames(names []string) string {
	var quoted []string
	for _, name := range names[:min(len(names), maxNamedRules)] {
		quoted = append(quoted, fmt.Sprintf("%.200q", name))
	}
	text := strings.Join(quoted, ", ")
	if more := len(names) - maxNamedRules; more > 0 {
		text += fmt.Sprintf(" and %d more, which a dry run of the list names", more)
	}
	return text
}

// results yields each recording rule's name, with a selector that all its results match. It yields nothing without a list.
func (p Policy) results(files []*clusterpb.RuleFile) iter.Seq2[string, []*labels.Matcher] {
	return func(yield func(string, []*labels.Matcher) bool) {
		if len(p.entries) == 1 {
			return
		}
		names := p.labelNames()
		for _, file := range files {
			groups, _ := rulefile.Decode(file.GetText()) // the file has been checked
			for _, g := range groups {
				for _, r := range g.Rules {
					set := map[string]string{model.MetricNameLabel: r.Record}
					maps.Copy(set, g.Labels)
					maps.Copy(set, r.Labels)
					if r.Record != "" && !yield(r.Record, resultSelector(r.Expr, set, names)) {
						return
					}
				}
			}
		}
	}
}

// resultSelector returns a matcher for each of the named labels whose value is known in the results of an expression.
// The labels in set replace the expression's own.
func resultSelector(text string, set map[string]string, names []string) (selector []*labels.Matcher) {
	expr, err := parser.NewParser(parser.Options{EnableExperimentalFunctions: true}).ParseExpr(text)
	for _, name := range names {
		var v labelValue
		if v.text, v.known = set[name]; !v.known && err == nil {
			v = valueIn(expr, name)
		}
		selector = append(selector, v.selector(name)...)
	}
	return selector
}

// valueIn returns the value of a label, other than the metric name, in the results of an expression.
func valueIn(expr parser.Expr, label string) labelValue {
	if expr.Type() == parser.ValueTypeScalar {
		return absent
	}
	switch e := expr.(type) {
	case *parser.VectorSelector:
		for _, m := range e.LabelMatchers {
			if m.Name == label && m.Type == labels.MatchEqual {
				return labelValue{m.Value, true}
			}
		}
	case *parser.MatrixSelector:
		return valueIn(e.VectorSelector, label)
	case *parser.SubqueryExpr:
		return valueIn(e.Expr, label)
	case *parser.ParenExpr:
		return valueIn(e.Expr, label)
	case *parser.UnaryExpr:
		return valueIn(e.Expr, label)
	case *parser.AggregateExpr:
		return valueInAggregation(e, label)
	case *parser.BinaryExpr:
		return valueInOperation(e, label)
	case *parser.Call:
		return valueInCall(e, label)
	}
	return labelValue{}
}

func valueInAggregation(e *parser.AggregateExpr, label string) labelValue {
	keepsSeries := e.Op == parser.TOPK || e.Op == parser.BOTTOMK || e.Op == parser.LIMITK || e.Op == parser.LIMIT_RATIO
	switch {
	case e.Op == parser.COUNT_VALUES && mayBeText(e.Param, label):
		return labelValue{}
	case !keepsSeries && e.Without == slices.Contains(e.Grouping, label):
		return absent
	}
	return valueIn(e.Expr, label)
}

func valueInOperation(e *parser.BinaryExpr, label string) labelValue {
	m := cmp.Or(e.VectorMatching, &parser.VectorMatching{})
	switch {
	case e.LHS.Type() == parser.ValueTypeScalar:
		return valueIn(e.RHS, label)
	case e.Op == parser.LOR:
		if left := valueIn(e.LHS, label); left == valueIn(e.RHS, label) {
			return left
		}
		return labelValue{}
	case m.Card == parser.CardOneToOne && m.On != slices.Contains(m.MatchingLabels, label):
		return absent
	case (m.Card == parser.CardOneToMany) != slices.Contains(m.Include, label):
		return valueIn(e.RHS, label)
	}
	return valueIn(e.LHS, label)
}

func valueInCall(e *parser.Call, label string) labelValue {
	switch name := e.Func.Name; {
	case name == "info" || name == "histogram_quantiles" || strings.HasPrefix(name, "absent"):
		return labelValue{}
	case (name == "label_replace" || name == "label_join") && mayBeText(e.Args[1], label):
		return labelValue{}
	}
	for _, arg := range e.Args {
		if arg.Type() == parser.ValueTypeVector || arg.Type() == parser.ValueTypeMatrix {
			return valueIn(arg, label)
		}
	}
	return absent
}

// mayBeText reports whether a string argument may have the given value.
func mayBeText(arg parser.Expr, text string) bool {
	literal, ok := arg.(*parser.StringLiteral)
	return !ok || literal.Val == text
}
