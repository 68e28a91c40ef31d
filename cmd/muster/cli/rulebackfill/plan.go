package rulebackfill

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/temporality"
)

var expressions = parser.NewParser(parser.Options{EnableExperimentalFunctions: true})

// alertMetrics are the names of the series that an alerting rule writes.
var alertMetrics = []string{"ALERTS", "ALERTS_FOR_STATE"}

// File is a tenant's rule file.
type File struct {
	Namespace, Text string
	// QueryOffsetMs is the tenant's rules.query_offset, or nil for the built-in default.
	QueryOffsetMs *int64
}

// Rule is a recording rule with its group.
type Rule struct {
	*rules.RecordingRule
	group    ruler.Definition
	position int // in the group
	reads    []ruler.Read
	// counterFunctions holds the results of temporality.CounterFunction, by the text of a selector's matchers.
	counterFunctions map[string]string
	// isAlert is true if the value only describes one metric of an alerting rule, which is never computed.
	isAlert bool
	// sharesName is true if another rule has the same name. siblings holds the rules that can even have the same series.
	sharesName bool
	siblings   []*Rule
	// parents holds the rules whose results a selector may match, even if they are not computed.
	parents []parent
}

type parent struct {
	*Rule
	read ruler.Read
	// delay is the age that the parent's results have when the cluster's evaluation of the reading rule first sees them.
	delay time.Duration
}

// isNamed reports whether the selector requires the parent's name.
func (p parent) isNamed() bool { return p.read.Name() != "" }

// isLate reports whether the selector covers results that the cluster records only after the reading rule's evaluation.
func (p parent) isLate() bool { return p.delay > p.read.Offset }

// Plan returns the recording rules with the given names, or all. Each follows the rules whose results it reads. The error
// may be a RefusedError.
func Plan(tenant string, files []File, names []string) ([]*Rule, error) {
	all, err := decodeRules(tenant, files)
	if err != nil {
		return nil, err
	}
	for _, r := range all {
		if !r.isAlert {
			r.findRelatives(all)
		}
	}
	all = slices.DeleteFunc(all, func(r *Rule) bool { return r.isAlert })
	for _, name := range names {
		if !slices.ContainsFunc(all, func(r *Rule) bool { return r.Name() == name }) {
			return nil, fmt.Errorf("tenant %s has no recording rule %s", tenant, state.Quote(name))
		}
	}
	all = slices.DeleteFunc(all, func(r *Rule) bool { return len(names) > 0 && !slices.Contains(names, r.Name()) })
	if len(all) == 0 {
		return nil, fmt.Errorf("tenant %s has no recording rules", tenant)
	}
	sorted, circular := inOrder(all)
	if err := checkExpressions(sorted, circular); err != nil {
		return nil, err
	}
	return sorted, nil
}

// IsCurrent reports whether the files still have the groups of a result of Plan, without a change.
func IsCurrent(planned []*Rule, files []File) bool {
	all, _ := decodeRules(planned[0].group.Tenant, files) // an invalid file is a change
	groups := map[ruler.Key]ruler.Definition{}
	for _, r := range all {
		groups[r.group.Key] = r.group
	}
	return !slices.ContainsFunc(planned, func(r *Rule) bool { return !reflect.DeepEqual(r.group, groups[r.group.Key]) })
}

func decodeRules(tenant string, files []File) (all []*Rule, _ error) {
	for _, file := range files {
		groups, err := rulefile.Decode(file.Text)
		if err != nil {
			return nil, fmt.Errorf("namespace %s: %w", state.Quote(file.Namespace), err)
		}
		for _, g := range groups {
			group := ruler.Definition{Key: ruler.Key{Tenant: tenant, Namespace: file.Namespace, Group: g.Name}, Spec: &g}
			if file.QueryOffsetMs != nil {
				group.Spec = ruler.WithOffset(&g, time.Duration(*file.QueryOffsetMs)*time.Millisecond)
			}
			for i, spec := range g.Rules {
				if spec.Alert != "" {
					for _, metric := range alertMetrics {
						series := rules.NewRecordingRule(metric, nil, labels.FromStrings(labels.AlertName, spec.Alert))
						all = append(all, &Rule{RecordingRule: series, group: group, position: i, isAlert: true})
					}
					continue
				}
				expr, err := expressions.ParseExpr(spec.Expr)
				if err != nil {
					return nil, fmt.Errorf("rule %s: %w", state.Quote(spec.Record), err)
				}
				recording := rules.NewRecordingRule(spec.Record, expr, rules.FromMaps(g.Labels, spec.Labels))
				all = append(all, &Rule{RecordingRule: recording, group: group, position: i, reads: ruler.ReadsOf(spec.Expr), counterFunctions: counterFunctionsOf(expr)})
			}
		}
	}
	return all, nil
}

func counterFunctionsOf(expr parser.Expr) map[string]string {
	all := map[string]string{}
	parser.Inspect(expr, func(node parser.Node, path []parser.Node) error {
		if s, ok := node.(*parser.VectorSelector); ok && temporality.CounterFunction(path) != "" {
			all[fmt.Sprint(s.LabelMatchers)] = temporality.CounterFunction(path)
		}
		return nil
	})
	return all
}

// selectorFor returns a selector for the rule's name, and for the values that a series has in the rule's fixed labels.
func (r *Rule) selectorFor(series labels.Labels) []*labels.Matcher {
	selector := []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, r.Name())}
	r.Labels().Range(func(l labels.Label) {
		selector = append(selector, labels.MustNewMatcher(labels.MatchEqual, l.Name, series.Get(l.Name)))
	})
	return selector
}

// results returns a selector for all series that the rule can record.
func (r *Rule) results() []*labels.Matcher { return r.selectorFor(r.Labels()) }

// formerResults is like results, but also covers earlier versions of the rule with other fixed labels. Among several rules
// of one name, another value in such a label means another rule.
func (r *Rule) formerResults() []*labels.Matcher {
	if slices.ContainsFunc(r.reads, func(read ruler.Read) bool { return read.Name() == r.Name() }) { // the name has inputs too
		return r.results()
	}
	selector := r.results()[:1]
	if r.sharesName {
		r.Labels().Range(func(l labels.Label) {
			selector = append(selector, labels.MustNewMatcher(labels.MatchRegexp, l.Name, regexp.QuoteMeta(l.Value)+"|"))
		})
	}
	return selector
}

func matches(selector []*labels.Matcher, series labels.Labels) bool {
	return labels.Selector(selector).Matches(series)
}

func (r *Rule) mayEqual(other *Rule) bool {
	return r.Name() == other.Name() && r.mayMatch(other.results())
}

// mayMatch reports whether a selector may match a result of the rule.
func (r *Rule) mayMatch(selector []*labels.Matcher) bool {
	return !slices.ContainsFunc(selector, func(m *labels.Matcher) bool {
		if m.Name == model.MetricNameLabel {
			return !m.Matches(r.Name())
		}
		return r.Labels().Has(m.Name) && !m.Matches(r.Labels().Get(m.Name))
	})
}

func (r *Rule) findRelatives(all []*Rule) {
	for _, other := range all {
		if other != r && other.Name() == r.Name() && !other.isAlert {
			r.sharesName = true
			if r.mayEqual(other) {
				r.siblings = append(r.siblings, other)
			}
		}
		for _, read := range r.reads {
			if other.mayMatch(read.Matchers) {
				r.parents = append(r.parents, parent{other, read, r.delayOf(other)})
			}
		}
	}
}

// delayOf returns parent.delay for another rule.
func (r *Rule) delayOf(other *Rule) time.Duration {
	if other.group.Key == r.group.Key && other.position > r.position {
		return time.Millisecond
	}
	return other.group.QueryOffset() - r.group.QueryOffset()
}

// Caveats describes the new results that may come from only a part of another rule's results. outcomes is the result of Run.
func Caveats(computed []*Rule, outcomes []Outcome) (texts []string) {
	for i, r := range computed {
		for _, p := range r.parents {
			switch j := slices.Index(computed, p.Rule); {
			case outcomes[i].Filled == 0 || !p.isNamed():
			case p.isAlert:
				texts = append(texts, fmt.Sprintf("rule %q reads %s, which a backfill does not compute: its results are wrong for times at which the alerts were not evaluated", r.Name(), p.Name()))
			case j < 0:
				texts = append(texts, fmt.Sprintf("rule %q reads the results of %q, which --rule leaves out: if those have gaps, compute both rules", r.Name(), p.Name()))
			case outcomes[j].Filled > 0 && p.read.ReadsRange():
				texts = append(texts, fmt.Sprintf("rule %q reads %s of the results of %q, so its first results are partial, unless that rule has results before --start",
					r.Name(), model.Duration(p.read.Reach), p.Name()))
			}
		}
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

// readsAny reports whether the rule may read a result of one of the others. With byName, only a selector that names the
// result counts.
func (r *Rule) readsAny(others []*Rule, byName bool) bool {
	return slices.ContainsFunc(r.parents, func(p parent) bool {
		return (p.isNamed() || (!byName && p.Rule != r)) && slices.Contains(others, p.Rule)
	})
}

// inOrder sorts rules by their dependencies. A selector without one name may match any result, so it yields to the others.
// The circular rules read their own results, or depend on a rule that does.
func inOrder(left []*Rule) (sorted, circular []*Rule) {
	for {
		next := slices.IndexFunc(left, func(r *Rule) bool { return !r.readsAny(left, false) })
		if next < 0 {
			next = slices.IndexFunc(left, func(r *Rule) bool { return !r.readsAny(left, true) })
		}
		if next < 0 {
			return sorted, left
		}
		sorted = append(sorted, left[next])
		left = slices.Delete(left, next, next+1)
	}
}

// namesWithout returns the names of sorted rules, apart from the excluded rules and the rules that depend on them.
func namesWithout(sorted []*Rule, excluded func(*Rule) bool) (names []string) {
	dropped := map[string]bool{}
	for before := -1; before < len(dropped); { // --rule selects by name, so one rule takes its namesakes along
		before = len(dropped)
		for _, r := range sorted {
			if excluded(r) || slices.ContainsFunc(r.parents, func(p parent) bool { return p.isNamed() && dropped[p.Name()] }) {
				dropped[r.Name()] = true
			}
		}
	}
	for _, r := range sorted {
		if !dropped[r.Name()] && !slices.Contains(names, r.Name()) {
			names = append(names, r.Name())
		}
	}
	return names
}
