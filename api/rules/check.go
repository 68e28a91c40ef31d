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

// maxListedErrors limits the errors of one file.
const maxListedErrors = 100

// Errors lists the faults of a rule file, in the order of their lines.
type Errors []error

// Error returns one line for each fault.
func (all Errors) Error() string {
	var lines []string
	for _, err := range all[:min(len(all), maxListedErrors)] {
		lines = append(lines, err.Error())
	}
	if len(all) > maxListedErrors {
		lines = append(lines, fmt.Sprintf("and %d more errors", len(all)-maxListedErrors))
	}
	return strings.Join(lines, "\n")
}

// Check validates a tenant's rule file, and returns it in the form that PutRules takes. An error has one line for each
// problem, with its line, group and rule; the caller adds the file's name.
func Check(st *state.State, tenant, namespace string, raw []byte) (*clusterpb.RuleFile, error) {
	return check(st, tenant, namespace, raw, uploadedFile)
}

// An origin says where a text comes from.
type origin int

const (
	uploadedFile origin = iota
	// uploadedGroup is not stored as it is, so it may have fields that some nodes cannot decode.
	uploadedGroup
	// editedFile has stored groups, which may have placeholders and unknown fields in templates.
	editedFile
)

func check(st *state.State, tenant, namespace string, raw []byte, from origin) (*clusterpb.RuleFile, error) {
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
	experimental := st.TenantConfig(st.Tenant(tenant)).ExperimentalFunctions
	c := &fileChecker{state: st, origin: from, parser: parser.NewParser(parser.Options{EnableExperimentalFunctions: experimental})}
	c.errors = explainRuleFile(text, err)
	for i := 0; from != editedFile && i < len(file.Documents); i++ {
		c.errors = append(c.errors, usertext.Placeholders(file.Documents[i])...)
	}
	checked := &clusterpb.RuleFile{Namespace: namespace, Text: string(text), ExpandedBytes: uint32(file.ExpandedBytes)}
	for i, g := range file.Groups {
		c.checkGroup(g, file.Positions[i])
		checked.Rules += uint32(max(len(g.Rules), 1)) // an empty group is evaluated too
		for _, r := range g.Rules {
			if r.Alert != "" {
				checked.AlertingRules++
			}
		}
	}
	if len(c.errors) > 0 {
		slices.SortStableFunc(c.errors, func(a, b error) int { return cmp.Compare(lineOf(a), lineOf(b)) })
		return nil, c.errors
	}
	return checked, nil
}

// lineOf returns the line with which an error starts, or 0.
func lineOf(err error) int {
	text, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), "line "), ":")
	line, _ := strconv.Atoi(text)
	return line
}

// splitJoined returns the errors that errors.Join has combined.
func splitJoined(err error) (all []error) {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return []error{err}
	}
	for _, one := range joined.Unwrap() {
		all = append(all, splitJoined(one)...)
	}
	return all
}

// explainRuleFile explains the errors of decoding. A trace of pasting is only a hint, because annotations may contain
// Markdown and typographic spaces.
func explainRuleFile(text []byte, err error) []error {
	if err == nil {
		return nil
	}
	all := splitJoined(err)
	if pasted := usertext.CheckPasted(text); pasted != nil {
		all[0] = fmt.Errorf("%w (possible cause: %w)", usertext.Explain(nil, all[0]), pasted)
	} else {
		all[0] = usertext.Explain(text, all[0]) // an error of YAML's syntax is the only one
	}
	return all
}

// A fileChecker checks the rules of one file, and adds up their cost.
type fileChecker struct {
	state        *state.State
	parser       parser.Parser
	patterns     budget.Patterns
	spentBudgets int
	totalDepth   int
	origin       origin
	errors       Errors
}

// isExhausted reports whether the file has used up a limit on its cost. Its other rules are then not checked.
func (c *fileChecker) isExhausted() bool {
	return c.spentBudgets >= maxPatternBudgets || c.totalDepth > maxTotalDepth
}

func (c *fileChecker) checkGroup(g rulefmt.RuleGroup, group rulefile.Position) {
	for _, name := range slices.Sorted(maps.Keys(g.Labels)) {
		if !model.UTF8Validation.IsValidLabelName(name) || name == model.MetricNameLabel {
			c.errors = append(c.errors, group.Wrap(group.Parts[fmt.Sprintf("label %q", name)], fmt.Errorf("invalid label name %q", name)))
		}
	}
	for i := 0; i < len(g.Rules) && !c.isExhausted(); i++ {
		r, at := g.Rules[i], group.Rules[i]
		if at.IsPartial && (r.Expr == "" || r.Alert+r.Record == "") { // the error of decoding explains the missing field
			continue
		}
		if err := c.checkExpression(r.Expr); err != nil {
			c.errors = append(c.errors, at.Wrap(at.Parts["expr"], printableError(err)))
		}
		for _, err := range c.checkRule(r, g.Labels) {
			part, _, _ := strings.Cut(err.Error(), ": ") // a template's error starts with its label or annotation
			c.errors = append(c.errors, at.Wrap(cmp.Or(at.Parts[part], group.Parts[part]), printableError(err)))
		}
	}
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
	if c.spentBudgets >= maxPatternBudgets {
		return errors.New("the file's regular expressions are too expensive to compile: simplify them, or split the file")
	}
	c.patterns = budget.Patterns{}
	return add()
}

// checkRule checks everything but the rule's expression.
func (c *fileChecker) checkRule(r rulefmt.Rule, groupLabels map[string]string) (errs []error) {
	r.Expr = "0" // avoids parsing the expression again
	for _, problem := range r.Validate(rulefmt.RuleNode{}, model.UTF8Validation, c.parser) {
		errs = append(errs, problem.Unwrap())
	}
	slices.SortFunc(errs, func(a, b error) int { return cmp.Compare(a.Error(), b.Error()) })
	if r.Alert == "" || c.isExhausted() {
		return errs
	}
	merged := map[string]string{}
	maps.Copy(merged, groupLabels)
	maps.Copy(merged, r.Labels)
	annotations := maps.Clone(r.Annotations)
	for range maxTemplateErrors {
		omitFaulty(merged, "label", errs)
		omitFaulty(annotations, "annotation", errs)
		cost, err := rulefile.TemplateCost(merged, annotations)
		if err == nil {
			return append(errs, c.checkTemplates(cost)...)
		}
		errs = append(errs, err)
	}
	return errs
}

// maxTemplateErrors limits how often the templates of one rule are analysed again without a faulty one.
const maxTemplateErrors = 8

// omitFaulty removes the labels or annotations that have errors.
func omitFaulty(templates map[string]string, noun string, errs []error) {
	for _, err := range errs {
		rest, isPart := strings.CutPrefix(err.Error(), noun+" ")
		quoted, _ := strconv.QuotedPrefix(rest)
		if name, bad := strconv.Unquote(quoted); isPart && bad == nil {
			delete(templates, name)
		}
	}
}

func (c *fileChecker) checkTemplates(cost rulefile.Cost) (errs []error) {
	if c.origin != editedFile {
		errs = cost.UnknownFields
	}
	err := c.charge(func() error {
		for _, pattern := range cost.Patterns {
			if _, err := c.patterns.Add(pattern); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		errs = append(errs, err)
	}
	return errs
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
