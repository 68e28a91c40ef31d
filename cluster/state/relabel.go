package state

import (
	"fmt"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/relabel"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Limits for a tenant's relabelling rules: every series of every write goes through all
// of them.
const (
	maxRules     = 100
	maxRuleBytes = 16 << 10 // maximum encoded size of one rule
)

// RuleError identifies an invalid relabelling rule, by its zero-based index, and the invalid field.
type RuleError struct {
	Rule  int
	Field string
	Err   error
}

func (e *RuleError) Error() string { return fmt.Sprintf("relabel rule %d: %v", e.Rule+1, e.Err) }
func (e *RuleError) Unwrap() error { return e.Err }

var relabelActions = map[string]relabel.Action{
	"": relabel.Replace, "replace": relabel.Replace, "keep": relabel.Keep, "drop": relabel.Drop,
	"keepequal": relabel.KeepEqual, "dropequal": relabel.DropEqual, "hashmod": relabel.HashMod,
	"labelmap": relabel.LabelMap, "labeldrop": relabel.LabelDrop, "labelkeep": relabel.LabelKeep,
	"lowercase": relabel.Lowercase, "uppercase": relabel.Uppercase,
}

// CompileRelabel turns the rules into Prometheus' configuration, which also validates
// them. The error is a *RuleError.
func CompileRelabel(rules []*clusterpb.RelabelRule) ([]*relabel.Config, error) {
	out := make([]*relabel.Config, 0, len(rules))
	for i, r := range rules {
		c, field, err := compileRule(r)
		if err != nil {
			return nil, &RuleError{Rule: i, Field: field, Err: err}
		}
		out = append(out, c)
	}
	return out, nil
}

func compileRule(r *clusterpb.RelabelRule) (c *relabel.Config, field string, err error) {
	conf := relabel.DefaultRelabelConfig
	action, ok := relabelActions[strings.ToLower(r.GetAction())]
	if !ok {
		return nil, "action", fmt.Errorf("action %s: want one of Prometheus' relabel actions", Quote(r.GetAction()))
	}
	conf.Action, conf.Modulus, conf.TargetLabel = action, r.GetModulus(), r.GetTargetLabel()
	for _, l := range r.GetSourceLabels() {
		if !model.UTF8Validation.IsValidLabelName(l) {
			return nil, "source_labels", fmt.Errorf("source label %s is not a valid label name", Quote(l))
		}
		conf.SourceLabels = append(conf.SourceLabels, model.LabelName(l))
	}
	if r.Separator != nil {
		conf.Separator = r.GetSeparator()
	}
	if r.Replacement != nil {
		conf.Replacement = r.GetReplacement()
	}
	if r.Regex != nil && r.GetRegex() != conf.Regex.String() {
		if conf.Regex, err = relabel.NewRegexp(r.GetRegex()); err != nil {
			return nil, "regex", fmt.Errorf("regex %s: %w", Quote(r.GetRegex()), err)
		}
	}
	// Prometheus restricts the values of __type__ since v0.317.0. Here it is an ordinary label, and stored rules must stay valid.
	target := conf.TargetLabel
	if target == model.MetricTypeLabel {
		conf.TargetLabel = "type"
	}
	if err := conf.Validate(model.UTF8Validation); err != nil {
		return nil, "", err
	}
	conf.TargetLabel = target
	return &conf, "", nil
}

// CheckRelabel refuses rules that are too many or too long. It checks nothing else, because Apply
// must not depend on what a release accepts as a regular expression.
func CheckRelabel(prefix string, rules *clusterpb.RelabelRules) *clusterpb.Refusal {
	if n := len(rules.GetRules()); n > maxRules {
		return Invalid(prefix+"relabel", "%srelabel has %d rules: want at most %d", prefix, n, maxRules)
	}
	for i, r := range rules.GetRules() {
		if r.SizeVT() > maxRuleBytes {
			return Invalid(prefix+"relabel", "%srelabel: rule %d has more than %d bytes", prefix, i+1, maxRuleBytes)
		}
	}
	return nil
}
