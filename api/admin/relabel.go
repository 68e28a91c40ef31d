package admin

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// relabelOf returns the rules in the format of Prometheus' relabel_config, or nil if no list is
// set.
func relabelOf(rules *clusterpb.RelabelRules) *[]*clusterpb.RelabelRule {
	if rules == nil {
		return nil
	}
	list := append([]*clusterpb.RelabelRule{}, rules.GetRules()...)
	return &list
}

// relabelRules validates the rules with Prometheus' relabel package. The field argument is their
// JSON path in the request body, for error messages.
func relabelRules(field string, list *[]*clusterpb.RelabelRule) (*clusterpb.RelabelRules, error) {
	if list == nil {
		return nil, nil //nolint:nilnil // an omitted field stays omitted.
	}
	rules := &clusterpb.RelabelRules{}
	for _, r := range *list {
		rules.Rules = append(rules.Rules, cmp.Or(r, &clusterpb.RelabelRule{})) // treat a JSON null as an empty rule
	}
	if _, err := state.CompileRelabel(rules.GetRules()); err != nil {
		if rule, ok := errors.AsType[*state.RuleError](err); ok {
			field = fmt.Sprintf("%s[%d]", field, rule.Rule)
			if rule.Field != "" {
				field += "." + rule.Field
			}
			err = rule.Err
		}
		return nil, bad(field, "%s: %v", field, err)
	}
	return rules, nil
}
