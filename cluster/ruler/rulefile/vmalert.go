package rulefile

import (
	"slices"

	"go.yaml.in/yaml/v3"
)

// A foreignField is a field of vmalert, the rule evaluator of VictoriaMetrics. It is ignored if it has no remedy, or
// has the neutral value.
type foreignField struct{ neutral, remedy string }

var vmalertGroupFields = map[string]foreignField{
	"concurrency":      {},
	"debug":            {},
	"type":             {"prometheus", "only PromQL can be evaluated: leave this group in vmalert"},
	"eval_alignment":   {"false", "evaluations are spread over the interval: remove the field"},
	"eval_delay":       {"", "rename the field to query_offset"},
	"eval_offset":      {"", "evaluations are spread over the interval: remove the field"},
	"params":           {"", "write any label filters into the expressions, and remove the field"},
	"headers":          {"", "a rule reads its own tenant: apply the group to that tenant, and remove the field"},
	"tenant":           {"", "a rule reads its own tenant: apply the group to that tenant, and remove the field"},
	"notifier_headers": {"", "configure the requests in --alertmanager.config-file, and remove the field"},
}

var vmalertRuleFields = map[string]foreignField{"debug": {}, "update_entries_limit": {}}

// decodeWith is like Position.decode, but ignores or refuses the foreign fields.
func (f *File) decodeWith(foreign map[string]foreignField, p Position, n *yaml.Node, into targets) error {
	decodeOwn := p.decodeField(into)
	return p.walk(n, map[string]bool{}, func(key, value *yaml.Node) error {
		field, isForeign := foreign[key.Value]
		if !isForeign {
			return decodeOwn(key, value)
		}
		isNeutral := field.neutral != "" && resolve(value).Value == field.neutral
		if field.remedy != "" && !isNeutral {
			return p.errorf(key, "vmalert's field %s is not supported, and ignoring it could change the results or alerts: %s", key.Value, field.remedy)
		}
		if !slices.Contains(f.IgnoredFields, key.Value) {
			f.IgnoredFields = append(f.IgnoredFields, key.Value)
		}
		return nil
	})
}
