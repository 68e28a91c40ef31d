package rules

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// labelUses holds the names of a file's rules that depend on a label.
type labelUses struct {
	label string
	// reference matches the label in a template, such as $labels.team or index $labels "team".
	reference *regexp.Regexp

	required, grouped, templated []string
	// unlabelled are the alerting rules that do not set the label themselves.
	unlabelled []string
	// isRecorded is true if a recording rule sets the label.
	isRecorded bool
}

// SplitLabelWarnings describes what the removal of split_tenant_label from a tenant's series does to valid rule files.
func SplitLabelWarnings(st *state.State, tenant string, files ...*clusterpb.RuleFile) []string {
	settings := st.Settings()
	label := settings.GetSplitTenantLabel()
	if label == "" || settings.GetKeepSplitLabel() || relabelSets(st, tenant, label) {
		return nil
	}
	// The default tenant gets the series that never had the label.
	needsLabel := tenant != settings.GetDefaultTenant() && label != settings.GetTenantLabel() && st.RuleOptions(st.Tenant(tenant)).ExternalLabels[label] == ""
	var all findings
	for _, file := range files {
		add := func(names []string, effect, remedy string) {
			all.add(file.GetNamespace(), names, "split_tenant_label removes the label "+label+" from written series, so "+effect, remedy+", or set keep_split_label=true")
		}
		uses := usesOf(file, label)
		add(uses.required, "these rules select none of them", "remove the label from the selectors")
		add(uses.grouped, "these rules cannot filter, group or match by it", "remove the label from the expressions")
		add(uses.templated, "it is empty in the templates of these rules", "write the tenant's name instead")
		if needsLabel {
			add(uses.unlabelled, "Alertmanager routes by that label miss these alerts", fmt.Sprintf("run `muster tenant set %s --external-labels %s=%[1]s`", tenant, label))
		}
	}
	return all.texts()
}

// relabelSets reports whether a tenant's relabel rules set a label.
func relabelSets(st *state.State, tenant, label string) bool {
	rules := st.TenantConfig(st.Tenant(tenant)).Relabel.GetRules()
	return slices.ContainsFunc(rules, func(r *clusterpb.RelabelRule) bool { return r.GetTargetLabel() == label })
}

func usesOf(file *clusterpb.RuleFile, label string) *labelUses {
	name := regexp.QuoteMeta(label)
	u := &labelUses{label: label, reference: regexp.MustCompile(`(\$labels|\.Labels)(\.` + name + `\b|\s+["` + "`]" + name + `["` + "`])")}
	groups, _ := rulefile.Decode(file.GetText()) // the file has been checked
	promql := parser.NewParser(parser.Options{EnableExperimentalFunctions: true})
	for _, g := range groups {
		for _, r := range g.Rules {
			if expr, err := promql.ParseExpr(r.Expr); err == nil {
				u.addRule(r, g.Labels, expr)
			}
		}
	}
	return u
}

func (u *labelUses) addRule(r rulefmt.Rule, groupLabels map[string]string, expr parser.Expr) {
	name := state.Quote(cmp.Or(r.Alert, r.Record))
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		u.addNode(name, node)
		return nil
	})
	if r.Alert == "" {
		u.isRecorded = u.isRecorded || cmp.Or(r.Labels[u.label], groupLabels[u.label]) != ""
		return
	}
	isTemplated := false
	for _, templates := range []map[string]string{groupLabels, r.Labels, r.Annotations} {
		isTemplated = isTemplated || slices.ContainsFunc(slices.Collect(maps.Values(templates)), u.reference.MatchString)
	}
	if isTemplated {
		u.templated = append(u.templated, name)
	}
	if own := cmp.Or(r.Labels[u.label], groupLabels[u.label]); own == "" || u.reference.MatchString(own) {
		u.unlabelled = append(u.unlabelled, name)
	}
}

func (u *labelUses) addNode(rule string, node parser.Node) {
	var names []string
	switch n := node.(type) {
	case *parser.VectorSelector:
		for _, m := range n.LabelMatchers {
			if m.Name == u.label && !m.Matches("") {
				u.required = append(u.required, rule)
			} else {
				names = append(names, m.Name)
			}
		}
	case *parser.AggregateExpr:
		if !n.Without {
			names = n.Grouping
		}
	case *parser.BinaryExpr:
		if matching := n.VectorMatching; matching != nil && matching.On {
			names = slices.Concat(matching.MatchingLabels, matching.Include)
		} else if matching != nil {
			names = matching.Include
		}
	case *parser.Call:
		names = sourceLabels(n)
	}
	if slices.Contains(names, u.label) {
		u.grouped = append(u.grouped, rule)
	}
}

// sourceLabels returns the labels that a call of label_replace or label_join reads.
func sourceLabels(call *parser.Call) (names []string) {
	var sources parser.Expressions
	switch call.Func.Name {
	case "label_replace":
		sources = call.Args[3:4]
	case "label_join":
		sources = call.Args[3:]
	}
	for _, arg := range sources {
		if text, ok := arg.(*parser.StringLiteral); ok {
			names = append(names, text.Val)
		}
	}
	return names
}
