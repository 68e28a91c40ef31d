package backfill

import (
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"

	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
)

var expressions = parser.NewParser(parser.Options{EnableExperimentalFunctions: true})

// File is a tenant's rule file.
type File struct{ Namespace, Text string }

// Rule is a recording rule with its group.
type Rule struct {
	*rules.RecordingRule
	group ruler.Definition
	reads []ruler.Read
	// sharesName is true if the results of another rule can have the same name and fixed labels.
	sharesName bool
	// isPinned is true if the expression depends on the range of its query, so that each time needs its own query.
	isPinned bool
	// parents holds the rules whose results it reads by name, even if they are not computed.
	parents []parent
}

type parent struct {
	*Rule
	read ruler.Read
}

// Plan returns the recording rules with the given names, or all. Each follows the rules whose results it reads.
func Plan(tenant string, files []File, names []string) ([]*Rule, error) {
	all, err := recordingRules(tenant, files)
	if err != nil {
		return nil, err
	}
	for _, r := range all {
		r.sharesName = slices.ContainsFunc(all, func(other *Rule) bool { return other != r && r.mayEqual(other) })
		r.findParents(all)
	}
	for _, name := range names {
		if !slices.ContainsFunc(all, func(r *Rule) bool { return r.Name() == name }) {
			return nil, fmt.Errorf("tenant %s has no recording rule %s", tenant, state.Quote(name))
		}
	}
	all = slices.DeleteFunc(all, func(r *Rule) bool { return len(names) > 0 && !slices.Contains(names, r.Name()) })
	if len(all) == 0 {
		return nil, fmt.Errorf("tenant %s has no recording rules", tenant)
	}
	return inOrder(all)
}

func recordingRules(tenant string, files []File) (all []*Rule, _ error) {
	for _, file := range files {
		groups, err := rulefile.Decode(file.Text)
		if err != nil {
			return nil, fmt.Errorf("namespace %s: %w", state.Quote(file.Namespace), err)
		}
		for _, g := range groups {
			group := ruler.Definition{Key: ruler.Key{Tenant: tenant, Namespace: file.Namespace, Group: g.Name}, Spec: &g}
			for _, spec := range g.Rules {
				if spec.Alert != "" {
					continue
				}
				expr, err := expressions.ParseExpr(spec.Expr)
				if err != nil {
					return nil, fmt.Errorf("rule %s: %w", state.Quote(spec.Record), err)
				}
				all = append(all, &Rule{
					RecordingRule: rules.NewRecordingRule(spec.Record, expr, rules.FromMaps(g.Labels, spec.Labels)),
					group:         group,
					reads:         ruler.ReadsOf(spec.Expr),
					isPinned:      slices.ContainsFunc([]string{"start()", "end()", "step()", "range()"}, func(call string) bool { return strings.Contains(expr.String(), call) }),
				})
			}
		}
	}
	return all, nil
}

// results returns a selector for all series that the rule may have recorded.
func (r *Rule) results() []*labels.Matcher {
	selector := []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, r.Name())}
	r.Labels().Range(func(l labels.Label) {
		selector = append(selector, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value))
	})
	return selector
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

func (r *Rule) findParents(all []*Rule) {
	for _, read := range r.reads {
		for _, other := range all {
			if read.Name() == other.Name() && other.mayMatch(read.Matchers) {
				r.parents = append(r.parents, parent{other, read})
			}
		}
	}
}

// Caveats describes the new results that may come from only a part of another rule's results. outcomes is the result of Run.
func Caveats(computed []*Rule, outcomes []Outcome) (texts []string) {
	for i, r := range computed {
		for _, p := range r.parents {
			switch j := slices.Index(computed, p.Rule); {
			case outcomes[i].Filled == 0:
			case j < 0:
				texts = append(texts, fmt.Sprintf("rule %q reads the results of %q, which --rule leaves out: if those have gaps, compute both rules", r.Name(), p.Name()))
			case outcomes[j].Filled > 0 && p.read.ReadsRange():
				texts = append(texts, fmt.Sprintf("rule %q reads %s of the results of %q, so its first results are partial, unless that rule has results before --start",
					r.Name(), model.Duration(p.read.Reach), p.Name()))
			}
		}
	}
	return slices.Compact(texts)
}

// readsAny reports whether the rule may read a result of one of the others. With byName, only a selector that names the
// result counts.
func (r *Rule) readsAny(others []*Rule, byName bool) bool {
	return slices.ContainsFunc(r.reads, func(read ruler.Read) bool {
		return slices.ContainsFunc(others, func(other *Rule) bool {
			isNamed := read.Name() != ""
			return (isNamed || (!byName && other != r)) && other.mayMatch(read.Matchers)
		})
	})
}

// inOrder sorts rules by their dependencies. A selector without one name may match any result, so it yields to the others.
func inOrder(left []*Rule) (sorted []*Rule, _ error) {
	for len(left) > 0 {
		next := slices.IndexFunc(left, func(r *Rule) bool { return !r.readsAny(left, false) })
		if next < 0 {
			next = slices.IndexFunc(left, func(r *Rule) bool { return !r.readsAny(left, true) })
		}
		if next < 0 {
			var names []string
			for _, r := range left {
				names = append(names, r.Name())
			}
			return nil, fmt.Errorf("these rules read their own results, or depend on a rule that does: %s", state.ShortList(names))
		}
		sorted = append(sorted, left[next])
		left = slices.Delete(left, next, next+1)
	}
	return sorted, nil
}
