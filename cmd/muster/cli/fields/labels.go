package fields

import (
	"encoding/json"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Labels parses NAME=VALUE pairs, separated by commas, into a JSON object. "" and "{}" are the empty set.
func Labels(text string) (map[string]any, error) {
	labels := map[string]any{}
	if text == "" || text == "{}" {
		return labels, nil
	}
	for pair := range strings.SplitSeq(text, ",") {
		name, value, ok := strings.Cut(strings.TrimSpace(pair), "=")
		if !ok {
			return nil, fmt.Errorf("label %q: want NAME=VALUE", pair)
		}
		if labels[name] != nil {
			return nil, fmt.Errorf("label %q is given twice", name)
		}
		if len(value) > 1 && value[0] == '"' && value[len(value)-1] == '"' { // the form of Thanos' --label
			value = value[1 : len(value)-1]
		}
		labels[name] = value
	}
	return labels, nil
}

// normalizeLabels converts a YAML mapping to a JSON object with sorted keys. Numbers stay as written.
func normalizeLabels(path string, n *yaml.Node) (string, error) {
	labels := map[string]string{}
	err := eachField(n, path, func(name string, line int, value *yaml.Node) error {
		if value.Kind != yaml.ScalarNode || isNull(value) {
			return fmt.Errorf("line %d: %s: label %q: want a single value", line, path, name)
		}
		labels[name] = value.Value
		return nil
	})
	text, _ := json.Marshal(labels) // marshalling strings cannot fail
	return string(text), err
}
