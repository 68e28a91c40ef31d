package rules

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// Limits on the cost of parsing one file, which cannot be interrupted.
const (
	// maxPatternBudgets is the multiple of one query's limits that a file's regular expressions may use.
	maxPatternBudgets = 3
	// maxTotalDepth limits the sum of the depths of all nodes in the syntax trees, which determines the parser's run time.
	maxTotalDepth = 4_000_000
)

// Check validates a tenant's rule file, and returns it in the form that PutRules takes. An error has the line, group
// and rule of the first problem; the caller adds the file's name.
func Check(st *state.State, tenant, namespace string, raw []byte) (*clusterpb.RuleFile, error) {
	return check(st, tenant, namespace, raw, true)
}

// check is like Check. Unless the text itself is stored, it may have fields that some nodes cannot decode.
func check(st *state.State, tenant, namespace string, raw []byte, storesText bool) (*clusterpb.RuleFile, error) {
	if err := state.CheckNamespace(namespace); err != nil {
		return nil, err
	}
	text, err := usertext.Decode(raw)
	if err != nil {
		return nil, err
	}
	if len(text) > state.MaxRuleFileBytes {
		return nil, fmt.Errorf("the file has %d bytes, the limit is %d: split the file", len(text), state.MaxRuleFileBytes)
	}
	file, err := rulefile.Parse(string(text))
	if err != nil {
		return nil, explainRuleFile(text, err)
	}
	if err := checkForeignFields(st, file); storesText && err != nil {
		return nil, err
	}
	checked := &clusterpb.RuleFile{Namespace: namespace, Text: string(text), ExpandedBytes: uint32(file.ExpandedBytes)}
	experimental := st.TenantConfig(st.Tenant(tenant)).ExperimentalFunctions
	c := &fileChecker{state: st, parser: parser.NewParser(parser.Options{EnableExperimentalFunctions: experimental})}
	for _, g := range file.Groups {
		if err := c.checkGroup(g, file.Positions[g.Name]); err != nil {
			return nil, err
		}
		checked.Rules += uint32(max(len(g.Rules), 1)) // an empty group is evaluated too
		for _, r := range g.Rules {
			if r.Alert != "" {
				checked.AlertingRules++
			}
		}
	}
	return checked, nil
}

// explainRuleFile explains a decoding error. A trace of pasting is only a hint, because annotations may contain
// Markdown and typographic spaces.
func explainRuleFile(text []byte, err error) error {
	if pasted := usertext.CheckPasted(text); pasted != nil {
		return fmt.Errorf("%w (possible cause: %w)", usertext.Explain(nil, err), pasted)
	}
	return usertext.Explain(text, err)
}

// A fileChecker checks the rules of one file, and adds up their cost.
type fileChecker struct {
	state        *state.State
	parser       parser.Parser
	patterns     budget.Patterns
	spentBudgets int
	totalDepth   int
}

func (c *fileChecker) checkGroup(g rulefmt.RuleGroup, group rulefile.Position) error {
	for _, name := range slices.Sorted(maps.Keys(g.Labels)) {
		if !model.UTF8Validation.IsValidLabelName(name) || name == model.MetricNameLabel {
			return group.Wrap(group.Parts[fmt.Sprintf("label %q", name)], fmt.Errorf("invalid label name %q", name))
		}
	}
	for i, r := range g.Rules {
		at := group.Rules[i]
		if err := c.checkExpression(r.Expr); err != nil {
			return at.Wrap(at.Parts["expr"], printableError(err))
		}
		if err := c.checkRule(r, g.Labels); err != nil {
			part, _, _ := strings.Cut(err.Error(), ": ") // a template's error starts with its label or annotation
			return at.Wrap(cmp.Or(at.Parts[part], group.Parts[part]), printableError(err))
		}
	}
	return nil
}

func (c *fileChecker) checkExpression(text string) error {
	if text == "" {
		return errors.New("the field expr is missing or empty")
	}
	if err := c.charge(func() error { return querylimit.AddExpressions(&c.patterns, text) }); err != nil {
		return err
	}
	expr, err := c.parser.ParseExpr(text)
	if err != nil {
		if _, other := parser.NewParser(parser.Options{EnableExperimentalFunctions: true}).ParseExpr(text); other == nil {
			return fmt.Errorf("invalid expression: %w: set the tenant's query.experimental_functions", err)
		}
		return fmt.Errorf("invalid expression: %w%s", err, metricsQLAdvice(text, err))
	}
	parser.Inspect(expr, func(_ parser.Node, path []parser.Node) error {
		c.totalDepth += len(path)
		return nil
	})
	if c.totalDepth > maxTotalDepth {
		return errors.New("the file has too many long chains of operators: shorten them, or split the file")
	}
	return nil
}

// charge runs add, which charges c.patterns. If that fails, it retries with the next budget.
func (c *fileChecker) charge(add func() error) error {
	if err := add(); !errors.Is(err, budget.ErrMemory) {
		return err
	}
	c.spentBudgets++
	if c.spentBudgets == maxPatternBudgets {
		return errors.New("the file's regular expressions are too expensive to compile: simplify them, or split the file")
	}
	c.patterns = budget.Patterns{}
	return add()
}

// checkRule checks everything but the rule's expression.
func (c *fileChecker) checkRule(r rulefmt.Rule, groupLabels map[string]string) error {
	r.Expr = "0" // avoids parsing the expression again
	if problems := r.Validate(rulefmt.RuleNode{}, model.UTF8Validation, c.parser); len(problems) > 0 {
		first := slices.MinFunc(problems, func(a, b rulefmt.WrappedError) int { return cmp.Compare(a.Error(), b.Error()) })
		return first.Unwrap()
	}
	if r.Alert == "" {
		return nil
	}
	merged := map[string]string{}
	maps.Copy(merged, groupLabels)
	maps.Copy(merged, r.Labels)
	cost, err := rulefile.TemplateCost(merged, r.Annotations)
	if err != nil {
		return err
	}
	if cost.DefinesTemplates && !c.state.Supports(state.NamedTemplates) {
		return fmt.Errorf("define and block need cluster version %d: upgrade all nodes, or write the text in place", state.NamedTemplates)
	}
	return c.charge(func() error {
		for _, pattern := range cost.Patterns {
			if _, err := c.patterns.Add(pattern); err != nil {
				return err
			}
		}
		return nil
	})
}

// printableError shortens an error and replaces its control characters. Prometheus' errors repeat the user's text.
func printableError(err error) error {
	return errors.New(strings.Map(func(r rune) rune {
		if strconv.IsPrint(r) {
			return r
		}
		return ' '
	}, fmt.Sprintf("%.1000s", err)))
}

// Diff returns the sorted names of the groups that differ between two versions of a file. It ignores comments and YAML
// layout. A nil or unreadable file has no groups.
func Diff(before, after *clusterpb.RuleFile) (added, changed, removed []string) {
	old, current := decodeByName(before), decodeByName(after)
	for _, name := range slices.Sorted(maps.Keys(current)) {
		switch g, existed := old[name]; {
		case !existed:
			added = append(added, name)
		case !reflect.DeepEqual(g, current[name]):
			changed = append(changed, name)
		}
		delete(old, name)
	}
	return added, changed, slices.Sorted(maps.Keys(old))
}

func decodeByName(file *clusterpb.RuleFile) map[string]rulefmt.RuleGroup {
	groups, _ := rulefile.Decode(file.GetText()) // an unreadable file must remain replaceable
	byName := map[string]rulefmt.RuleGroup{}
	for _, g := range groups {
		byName[g.Name] = g
	}
	return byName
}
