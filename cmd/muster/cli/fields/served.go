package fields

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Object is a JSON object from a server, which may have fields of a newer release. Its numbers are
// json.Numbers, so that they are written back with all their digits.
type Object map[string]any

// UnmarshalJSON decodes an object without rounding its numbers.
func (o *Object) UnmarshalJSON(raw []byte) error {
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.UseNumber()
	return dec.Decode((*map[string]any)(o))
}

// Clone returns a deep copy in which nested objects are maps and lists are slices.
func (o Object) Clone() Object {
	var clone Object
	raw, _ := json.Marshal(o) // cannot fail: an Object holds JSON values
	_ = json.Unmarshal(raw, &clone)
	return clone
}

// Version returns the object's version, or 0 if it has none.
func (o Object) Version() int64 {
	number, _ := o["version"].(json.Number)
	version, _ := number.Int64()
	return version
}

// ParseServedTenant parses a tenant from a server's response. Unlike ParseTenants, it skips unknown
// fields and accepts unknown values, because the server may run a newer release.
func ParseServedTenant(raw []byte) (Tenant, error) {
	n, err := usertext.Document(raw)
	if err != nil {
		return Tenant{}, err
	}
	if n == nil {
		return Tenant{}, errors.New("the response is empty")
	}
	return parseTenant(n, (*Tenant).setServed)
}

// setServed is like set for a field from a server. It never fails.
func (t *Tenant) setServed(path string, line int, value *yaml.Node) error {
	if _, known := fieldAt(admin.TenantFields(), path); !known {
		return nil
	}
	if path == "relabel" {
		for _, rule := range value.Content {
			removeUnknownRuleFields(rule)
		}
	}
	if t.set(path, line, value) != nil {
		t.Fields[path] = cmp.Or(value.Value, jsonOf(value)) // differs from every valid value in a file
	}
	return nil
}

func removeUnknownRuleFields(rule *yaml.Node) {
	var kept []*yaml.Node
	for pair := range slices.Chunk(rule.Content, 2) {
		if isRuleField(pair[0].Value) {
			kept = append(kept, pair...)
		}
	}
	rule.Content = kept
}

// KeepUnknown returns the body of a PUT that replaces the served object. The body has the wanted
// fields, and the served fields that are neither known nor wanted.
//
// An unknown field cannot outlive the object that contains it: a relabel rule that is changed or
// removed, a removed ha section, or a section that is set to null. KeepUnknown returns a warning
// for such fields.
func KeepUnknown(wanted, served Object, known []admin.Field) (body Object, warnings []string) {
	body = wanted.Clone()
	if lost := keepUnknown(body, served, known, ""); len(lost) > 0 {
		warnings = []string{"fields of a newer release are removed with the section or rule that contains them: " + strings.Join(lost, ", ")}
	}
	return body, warnings
}

// keepUnknown copies the unknown fields of the section at prefix to the body. It returns the paths
// of the fields that it could not copy, which are all of them if the body is nil.
func keepUnknown(body, served map[string]any, known []admin.Field, prefix string) (lost []string) {
	for _, key := range slices.Sorted(maps.Keys(served)) {
		path := prefix + key
		f, isField := fieldAt(known, path)
		isSection := slices.ContainsFunc(known, func(f admin.Field) bool { return strings.HasPrefix(f.Path, path+".") })
		_, isWanted := body[key]
		switch {
		case isSection:
			section, _ := body[key].(map[string]any)
			if !isWanted && body != nil && key != "ha" { // the presence of ha would enable deduplication
				section = map[string]any{}
			}
			inner, _ := served[key].(map[string]any)
			lost = append(lost, keepUnknown(section, inner, known, path+".")...)
			if len(section) > 0 {
				body[key] = section
			}
		case f.Type == admin.ListField && path != SeriesRetention:
			rules, _ := body[key].([]any)
			servedRules, _ := served[key].([]any)
			lost = append(lost, keepInRules(rules, servedRules, path)...)
		case isField || isWanted:
		case body == nil:
			lost = append(lost, path)
		default:
			body[key] = served[key]
		}
	}
	return lost
}

// keepInRules copies the unknown fields of each served relabel rule to the wanted rule that has the
// same known fields. It returns the paths of the fields whose rule is not wanted.
func keepInRules(wanted, served []any, path string) (lost []string) {
	unmatched := make([]string, len(wanted))
	for i, rule := range wanted {
		unmatched[i] = canonicalRule(rule)
	}
	for i, rule := range served {
		var match map[string]any
		if at := slices.Index(unmatched, canonicalRule(rule)); at >= 0 {
			match, _ = wanted[at].(map[string]any)
			unmatched[at] = ""
		}
		values, _ := rule.(map[string]any)
		for _, key := range slices.Sorted(maps.Keys(values)) {
			_, isWanted := match[key]
			switch {
			case isRuleField(key) || isWanted:
			case match == nil:
				lost = append(lost, fmt.Sprintf("%s[%d].%s", path, i, key))
			default:
				match[key] = values[key]
			}
		}
	}
	return lost
}

// canonicalRule returns the known fields of a relabel rule as JSON.
func canonicalRule(rule any) string {
	var known clusterpb.RelabelRule
	raw, _ := json.Marshal(rule)    // cannot fail: the rule was decoded from JSON
	_ = json.Unmarshal(raw, &known) // the server reports values of the wrong type
	raw, _ = json.Marshal(&known)
	return string(raw)
}
