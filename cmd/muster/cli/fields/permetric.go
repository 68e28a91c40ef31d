package fields

import (
	"encoding/json"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/api/usertext"
)

// perMetric collects the value of series_per_metric.
type perMetric struct {
	fallback int64
	metrics  map[string]any
}

// object returns the JSON object. It has both fields, so that it replaces an earlier value as a whole.
func (p *perMetric) object() map[string]any {
	return map[string]any{"default": p.fallback, "metrics": p.metrics}
}

func (p *perMetric) setMetric(name, text string) error {
	if p.metrics[name] != nil {
		return fmt.Errorf("metric %q is given twice", name)
	}
	n, err := seriesNumber(text)
	if err != nil {
		return fmt.Errorf("metric %q: %w", name, err)
	}
	p.metrics[name] = n
	return nil
}

func seriesNumber(text string) (int64, error) {
	n, err := usertext.Number(text)
	if err != nil || n < 0 {
		return 0, fmt.Errorf("invalid limit %q: want a whole number such as 5k, or 0 for no limit", text)
	}
	return n, nil
}

// PerMetric parses a value of series_per_metric, such as 5k,up=0, into its JSON object.
func PerMetric(text string) (map[string]any, error) {
	p := perMetric{metrics: map[string]any{}}
	for i, item := range strings.Split(text, ",") {
		var err error
		switch name, number, isMetric := strings.Cut(strings.TrimSpace(item), "="); {
		case isMetric:
			err = p.setMetric(name, number)
		case i > 0: // probably a group of digits, as in up=5,000
			err = fmt.Errorf("%q: want NAME=NUMBER; only the first item can be a number, and numbers have no commas", item)
		default:
			p.fallback, err = seriesNumber(name)
		}
		if err != nil {
			return nil, err
		}
	}
	return p.object(), nil
}

// normalizePerMetric converts a YAML value of series_per_metric to JSON with sorted keys. The value is an object, or
// has the form of the flag.
func normalizePerMetric(path string, n *yaml.Node) (string, error) {
	parse := perMetricFromObject
	if n.Kind == yaml.ScalarNode {
		parse = func(n *yaml.Node) (map[string]any, error) { return PerMetric(n.Value) }
	}
	object, err := parse(n)
	if err != nil {
		return "", fmt.Errorf("line %d: %s: %w", n.Line, path, err)
	}
	text, err := json.Marshal(object)
	return string(text), err
}

func perMetricFromObject(n *yaml.Node) (map[string]any, error) {
	p := perMetric{metrics: map[string]any{}}
	err := eachField(n, "the value", func(key string, _ int, value *yaml.Node) (err error) {
		switch key {
		case "default":
			p.fallback, err = seriesNumber(value.Value)
			return err
		case "metrics":
			return eachField(value, key, func(name string, _ int, limit *yaml.Node) error { return p.setMetric(name, limit.Value) })
		default:
			return fmt.Errorf("unknown field %q: want default or metrics", key)
		}
	})
	return p.object(), err
}
