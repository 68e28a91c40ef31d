package fields

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/prometheus/common/model"
	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/api/seriesretention"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
)

// SeriesRetention is the path of the tenant field with the entries of retention by selector.
const SeriesRetention = "series_retention"

type retentionEntry struct {
	Match string `json:"match,omitempty"`
	Keep  string `json:"keep"`
}

// NormalizeSeriesRetention converts a list of entries to the JSON that the server would return for it. The list
// may be the only field of an object, as in a tenant's file.
func NormalizeSeriesRetention(list *yaml.Node) (string, error) {
	if list.Kind == yaml.MappingNode && len(list.Content) == 2 && list.Content[0].Value == SeriesRetention {
		list = list.Content[1]
	}
	if list.Kind != yaml.SequenceNode {
		return "", fmt.Errorf("line %d: series_retention: want a list of entries, each with match and keep", list.Line)
	}
	entries := make([]retentionEntry, len(list.Content))
	for i, n := range list.Content {
		name := state.RetentionEntryField(i)
		err := eachField(n, name, func(key string, line int, value *yaml.Node) error {
			if err := entries[i].set(key, value); err != nil {
				return fmt.Errorf("line %d: %s.%s: %w", line, name, key, err)
			}
			return nil
		})
		if err != nil {
			return "", err
		}
		if entries[i].Keep == "" {
			return "", fmt.Errorf("line %d: %s has no keep: give a duration such as 90d", n.Line, name)
		}
	}
	text, err := json.Marshal(entries)
	return string(text), err
}

func (r *retentionEntry) set(key string, value *yaml.Node) error {
	text := value.Value
	if isNull(value) {
		text = ""
	}
	switch {
	case key == "keep":
		d, err := usertext.Duration(text)
		if err != nil || d < 0 {
			return fmt.Errorf("invalid duration %q: want one such as 90d or 5y", text)
		}
		r.Keep = model.Duration(d).String()
	case key != "match":
		return errors.New("unknown field: want match or keep")
	case value.Kind != yaml.ScalarNode:
		return errors.New(`want one selector in quotes, such as '{env="dev"}'`)
	default:
		selector, err := seriesretention.ParseMatch(text)
		if err != nil {
			return err
		}
		r.Match = state.SelectorText(selector)
	}
	return nil
}

// describeRetention describes a result of NormalizeSeriesRetention. It returns "default" for "".
func describeRetention(text string) string {
	var entries []retentionEntry
	if json.Unmarshal([]byte(text), &entries) != nil {
		return Default
	}
	parts := make([]string, len(entries))
	for i, r := range entries {
		parts[i] = strings.TrimSpace(r.Match + " " + r.Keep)
	}
	return "[" + strings.Join(parts, "; ") + "]"
}
