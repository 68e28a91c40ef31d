package fields

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
)

// Tenant is a tenant definition from a file or from the cluster. Fields holds the values that an
// operator can set, keyed by path, such as limits.active_series. Values are normalized strings,
// such as "5" or "30d", so that equal values compare equal.
type Tenant struct {
	ID     string
	line   int
	Fields map[string]string
	// ReadOnly holds the server-computed fields that the definition contains, as JSON.
	ReadOnly map[string]string
	// written holds the durations before normalization, so that the server can warn of them.
	written map[string]string
}

// ParseTenants parses tenant objects from YAML or JSON: one per document, in a list, or in a list
// named tenants. Errors include the line number.
func ParseTenants(r io.Reader) ([]Tenant, error) {
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	docs, err := usertext.Documents(text)
	if err != nil {
		return nil, err
	}
	var all []Tenant
	seen := map[string]int{}
	for _, doc := range docs {
		list, err := tenantNodes(doc)
		if err != nil {
			return nil, err
		}
		for _, n := range list {
			t, err := parseTenant(n, (*Tenant).set)
			if err != nil {
				return nil, err
			}
			if first := seen[t.ID]; first != 0 {
				return nil, fmt.Errorf("line %d: tenant %s is already defined in line %d", t.line, t.ID, first)
			}
			seen[t.ID] = t.line
			all = append(all, t)
		}
	}
	return all, nil
}

// tenantNodes returns the tenant objects of one document.
func tenantNodes(n *yaml.Node) ([]*yaml.Node, error) {
	switch {
	case n.Kind == yaml.SequenceNode:
		return n.Content, nil
	case n.Kind == yaml.MappingNode && len(n.Content) == 2 && n.Content[0].Value == "tenants":
		if n = n.Content[1]; n.Kind != yaml.SequenceNode {
			return nil, fmt.Errorf("line %d: tenants: want a list", n.Line)
		}
		return n.Content, nil
	case n.Kind == yaml.MappingNode:
		return []*yaml.Node{n}, checkBesideList(n)
	default:
		return nil, fmt.Errorf("line %d: want a tenant, or a list of tenants", n.Line)
	}
}

// checkBesideList refuses a document that has a list named tenants and other fields.
func checkBesideList(n *yaml.Node) error {
	var hasList bool
	var other error
	err := eachField(n, "a tenant", func(key string, line int, _ *yaml.Node) error {
		if key == "tenants" {
			hasList = true
		} else if other == nil {
			other = fmt.Errorf("line %d: unknown field %q beside tenants: set fields in each tenant, or in the setting tenant_defaults", line, key)
		}
		return nil
	})
	if !hasList {
		return nil
	}
	return cmp.Or(err, other)
}

// parseTenant parses one tenant object, and stores each field with the given function.
func parseTenant(n *yaml.Node, set func(t *Tenant, path string, line int, value *yaml.Node) error) (Tenant, error) {
	t := Tenant{line: n.Line, Fields: map[string]string{"state": "active"}, ReadOnly: map[string]string{}, written: map[string]string{}}
	err := eachField(n, "a tenant", func(key string, line int, value *yaml.Node) error {
		if key == "limits" || key == "query" || key == "ha" || key == "otlp" || key == "rules" {
			if isNull(value) || value.Value == Default {
				return nil
			}
			if key == "ha" {
				t.Fields["ha.enabled"] = "true" // an `ha` section enables HA deduplication unless it sets the `enabled` field explicitly
			}
			return eachField(value, key, func(field string, line int, value *yaml.Node) error {
				return set(&t, key+"."+field, line, value)
			})
		}
		return set(&t, key, line, value)
	})
	if err == nil && !state.ValidTenantID(t.ID) {
		err = fmt.Errorf("line %d: id %q: want letters, digits and ._:@=+-, at most 128, starting with a letter or a digit", t.line, t.ID)
	}
	return t, err
}

// set parses and stores one tenant field. It accepts server-computed fields, so that the output of
// `tenant list -o json` is valid input for `tenant apply`.
func (t *Tenant) set(path string, line int, value *yaml.Node) (err error) {
	f, known := fieldAt(admin.TenantFields(), path)
	switch {
	case !known:
		return fmt.Errorf("line %d: unknown field %q", line, path)
	case isNull(value):
		return nil
	case f.ReadOnly:
		t.ReadOnly[path] = jsonOf(value)
		return nil
	case isDefault(f, value):
		return nil
	case path == SeriesRetention:
		t.Fields[path], err = NormalizeSeriesRetention(value)
		if t.Fields[path] == "[]" { // the server omits an empty list
			delete(t.Fields, path)
		}
		return err
	case f.Type == admin.ListField:
		t.Fields[path], err = NormalizeRelabel(value)
		return err
	case f.Type == admin.PerMetricField:
		t.Fields[path], err = normalizePerMetric(path, value)
		return err
	case f.Type == admin.LabelsField:
		t.Fields[path], err = normalizeLabels(path, value)
		return err
	case f.Type == admin.NamesField:
		names := Names(value.Value)
		if value.Kind != yaml.ScalarNode && value.Decode(&names) != nil {
			return fmt.Errorf("line %d: %s: want a list of names", line, path)
		}
		if len(names) == 0 && path == state.RulesAlsoField { // the server omits an empty list
			return nil
		}
		text, _ := json.Marshal(AsServed(path, names)) // marshalling strings cannot fail
		t.Fields[path] = string(text)
		return nil
	case value.Kind != yaml.ScalarNode:
		return fmt.Errorf("line %d: %s: want a single value", line, path)
	case path == "id":
		t.ID = value.Value
		return nil
	}
	text := value.Value
	switch f.Type {
	case admin.NumberField:
		n, err := usertext.NumberOf(path, text)
		if err != nil || n < 0 {
			return fmt.Errorf("line %d: %s %q: want a whole number, 0 for no limit", line, path, text)
		}
		text = strconv.FormatInt(n, 10)
	case admin.BoolField:
		b, ok := usertext.Bool(text)
		if !ok {
			return fmt.Errorf("line %d: %s %q: want true or false", line, path, text)
		}
		text = strconv.FormatBool(b)
	case admin.DurationField:
		d, err := usertext.Duration(text)
		if err != nil || d < 0 {
			return fmt.Errorf("line %d: %s %q: want a duration such as 15d, 2h or 30m", line, path, text)
		}
		t.written[path] = text
		if path == "out_of_order_window" { // apply the same minimum as the server, so that the values compare equal
			d = max(d, admin.MinOutOfOrderWindow*time.Millisecond)
		}
		text = model.Duration(d).String()
	}
	if path == "shards" {
		n, err := state.ParseShards(text)
		if err != nil {
			return fmt.Errorf("line %d: shards %w", line, err)
		}
		text = state.ShardsText(n)
	}
	t.Fields[path] = text
	return nil
}

// jsonOf returns a YAML value as JSON, for comparisons.
func jsonOf(n *yaml.Node) string {
	var v any
	_ = n.Decode(&v) // an invalid value differs from the server's, which is all that matters
	text, _ := json.Marshal(v)
	return string(text)
}

// isNull reports whether a YAML field has no value, which selects its default.
func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// isDefault reports whether a field has the value that resets it. In a field that holds names, the
// word is a name if it is quoted, as it is in JSON.
func isDefault(f admin.Field, n *yaml.Node) bool {
	holdsNames := f.Type == admin.NamesField || f.Path == "ha.replica_label" || f.Path == "rules.alertmanager"
	return n.Kind == yaml.ScalarNode && n.Value == Default && f.Path != "id" && (!holdsNames || n.Style == 0)
}

// eachField calls f for each field of a YAML mapping, including fields without a value. That
// catches mistakes such as {exemplars: 1,5}, which YAML parses as the two fields "exemplars" and
// "5".
func eachField(n *yaml.Node, what string, f func(key string, line int, value *yaml.Node) error) error {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	if n.Kind != yaml.MappingNode {
		return fmt.Errorf("line %d: %s: want an object", n.Line, what)
	}
	own, merged := map[string]bool{}, []*yaml.Node{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		if value.Kind == yaml.AliasNode {
			value = value.Alias
		}
		if key.Tag == "!!merge" {
			if value.Kind == yaml.SequenceNode {
				merged = append(merged, value.Content...)
			} else {
				merged = append(merged, value)
			}
			continue
		}
		if own[key.Value] {
			return fmt.Errorf("line %d: %s is there twice", key.Line, key.Value)
		}
		own[key.Value] = true
		if err := f(key.Value, key.Line, value); err != nil {
			return err
		}
	}
	for _, m := range merged { // with YAML merge keys (<<: *base), the mapping's own fields take precedence, then those of the mappings merged first
		err := eachField(m, what, func(key string, line int, value *yaml.Node) error {
			if own[key] {
				return nil
			}
			own[key] = true
			return f(key, line, value)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Body returns the tenant as an admin API request body.
func (t Tenant) Body() map[string]any {
	out := map[string]any{}
	for path, text := range t.Fields {
		var value any = cmp.Or(t.written[path], text)
		if f, _ := fieldAt(admin.TenantFields(), path); f.Type != admin.TextField && f.Type != admin.DurationField {
			value = json.RawMessage(text) // a number, boolean or list, already in JSON form
		}
		_ = Set(out, path, value) // cannot fail: Tenant.set has validated the path
	}
	if ring := t.Ring(); ring != "" {
		out["ring"] = ring // the server warns if the tenant gets another ring
	}
	return out
}

// Ring returns the ring that the definition names, or "".
func (t Tenant) Ring() string { return strings.Trim(t.ReadOnly["ring"], `"`) }

// IgnoredFields returns the sorted server-computed fields, other than the ring, that the definition
// contains with a value that differs from the actual tenant's.
func (t Tenant) IgnoredFields(actual Tenant) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t.ReadOnly)), func(path string) bool {
		return path == "ring" || t.ReadOnly[path] == actual.ReadOnly[path]
	})
}

// shownValue returns a field's value, or "" if it is not set. An empty URL is quoted, because it overrides the default.
func shownValue(fields map[string]string, path string) string {
	if value, isSet := fields[path]; isSet && value == "" && strings.HasSuffix(path, "_url") {
		return `""`
	}
	return fields[path]
}

// Differences describes each tenant field that differs from the given previous values, which are
// nil for a new tenant.
func (t Tenant) Differences(before map[string]string) []string {
	var out []string
	for _, p := range allKeys(before, t.Fields) {
		switch was, is := shownValue(before, p), shownValue(t.Fields, p); {
		case was == is:
		case p == "relabel":
			out = append(out, "relabel "+countRules(was)+" -> "+countRules(is))
		case p == SeriesRetention:
			out = append(out, p+" "+describeRetention(was)+" -> "+describeRetention(is))
		case was == "":
			out = append(out, p+"="+is)
		case is == "":
			out = append(out, p+" "+was+" -> default")
		default:
			out = append(out, p+" "+was+" -> "+is)
		}
	}
	return out
}
