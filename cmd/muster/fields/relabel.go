package fields

import (
	"encoding/json"
	"fmt"
	"strconv"

	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cmd/muster/display"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// NormalizeRelabel returns a list of rules as JSON, so that equal lists are equal texts.
func NormalizeRelabel(list *yaml.Node) (string, error) {
	if list.Kind == yaml.AliasNode {
		list = list.Alias
	}
	if list.Kind != yaml.SequenceNode {
		return "", fmt.Errorf("line %d: relabel: want a list of rules", list.Line)
	}
	rules := []*clusterpb.RelabelRule{}
	for _, n := range list.Content {
		r := &clusterpb.RelabelRule{}
		err := eachField(n, "a relabel rule", func(key string, line int, value *yaml.Node) error {
			to := map[string]any{
				"source_labels": &r.SourceLabels, "separator": &r.Separator, "regex": &r.Regex, "modulus": &r.Modulus,
				"target_label": &r.TargetLabel, "replacement": &r.Replacement, "action": &r.Action,
			}[key]
			if to == nil {
				return fmt.Errorf("line %d: unknown field %q", line, "relabel."+key)
			}
			var err error
			if key == "modulus" && !isNull(value) {
				var n int64
				n, err = usertext.Number(value.Value)
				value = &yaml.Node{Kind: yaml.ScalarNode, Value: strconv.FormatInt(n, 10)}
			}
			if err == nil {
				err = value.Decode(to)
			}
			if err != nil {
				return fmt.Errorf("line %d: relabel.%s has a value of the wrong type", line, key)
			}
			return nil
		})
		if err != nil {
			return "", err
		}
		rules = append(rules, r)
	}
	text, err := json.Marshal(rules)
	return string(text), err
}

// countRules says how many rules a normalized list has; "" is the default list.
func countRules(text string) string {
	var rules []*clusterpb.RelabelRule
	if json.Unmarshal([]byte(text), &rules) != nil {
		return "default"
	}
	return display.Plural(len(rules), "rule")
}
