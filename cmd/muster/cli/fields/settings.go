package fields

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
)

// Assign applies FIELD=VALUE arguments to the settings, in order. A list of names collects its
// repetitions, and trusted_networks also accepts += and -=. Assign returns a warning for each argument that is not used.
func Assign(settings map[string]any, args []string) (warnings []string, err error) {
	assigned := map[string]any{}
	for _, arg := range args {
		path, text, ok := strings.Cut(arg, "=")
		if !ok {
			return nil, fmt.Errorf("%q: want FIELD=VALUE", arg)
		}
		if path == trustedNetworks+"+" || path == trustedNetworks+"-" {
			list, err := editNetworks(settings[trustedNetworks], text, strings.HasSuffix(path, "+"))
			if err != nil {
				return nil, fmt.Errorf("%q: %w", arg, err)
			}
			settings[trustedNetworks] = list
			assigned[trustedNetworks] = list
			continue
		}
		v, err := SettingValue(path, text)
		if err != nil {
			return nil, fmt.Errorf("%q: %w", arg, err)
		}
		f, known := fieldAt(admin.SettingsFields(), path)
		if f.ReadOnly {
			warnings = append(warnings, path+" is read-only and is ignored")
		}
		earlier, hadList := assigned[path].([]any)
		if list, isList := v.([]any); isList && hadList && f.Type == admin.NamesField {
			v = append(earlier, slices.DeleteFunc(list, func(name any) bool {
				text, isText := name.(string)
				return isText && slices.Contains(earlier, any(text))
			})...)
			delete(assigned, path)
		}
		for _, other := range slices.Sorted(maps.Keys(assigned)) {
			if other == path || strings.HasPrefix(other, path+".") {
				warnings = append(warnings, other+" was given more than once: only the last value is used")
				delete(assigned, other)
			}
		}
		v = explicitValue(settings, path, text, v)
		assigned[path] = v
		if v == nil && known {
			Reset(settings, path)
		} else if err := Set(settings, path, v); err != nil {
			return nil, fmt.Errorf("%q: %w", arg, err)
		}
	}
	return warnings, nil
}

// explicitValue returns the value to send for an assignment. It spells out the default or the empty list for the
// settings that the server would leave unchanged if they were omitted.
func explicitValue(settings map[string]any, path, text string, v any) any {
	isEmpty := len(Names(strings.Trim(text, `"`))) == 0
	_, keepsDurability := settings[trustedNetworks] // both came with the same cluster version
	switch {
	case path == "ignored_external_labels" && (v == nil || isEmpty), path == trustedNetworks && isEmpty:
		return []any{}
	case v != nil:
		return v
	case path == trustedNetworks:
		return []any{"loopback"}
	case path == "tenant_defaults.durability" && keepsDurability:
		return state.DurabilityFsync
	}
	return nil
}

// SettingValue parses the value of a FIELD=VALUE argument according to the field's type. It returns
// nil for null and for the word default, which select the default. For a setting that holds a name,
// such as default_tenant, that word is the name.
func SettingValue(path, text string) (any, error) {
	f, known := fieldAt(admin.SettingsFields(), path)
	isName := f.Type == admin.TextField && f.Values == nil && !strings.HasPrefix(path, "tenant_defaults.")
	if text == Default && !isName {
		return nil, nil //nolint:nilnil // nil is the JSON value that selects the default
	}
	var v any = text
	if json.Valid([]byte(text)) {
		dec := json.NewDecoder(strings.NewReader(text))
		dec.UseNumber()
		v = nil
		if err := dec.Decode(&v); err != nil {
			return nil, err
		}
		v = wholeNumbers(v)
	}
	if err := usertext.CheckPasted([]byte(text)); err != nil && v == any(text) && strings.ContainsAny(text, "{[") {
		return nil, err // invalid JSON, which would otherwise be taken as a string
	}
	if v == nil || !known {
		return v, nil
	}
	switch f.Type {
	case admin.TextField, admin.DurationField:
		if quoted, ok := v.(string); ok {
			return quoted, nil
		}
		return text, nil
	case admin.NamesField:
		if names, ok := v.(string); ok {
			var list []any // same type as a decoded JSON array
			for _, name := range Names(names) {
				list = append(list, name)
			}
			return list, nil
		}
		return v, nil
	case admin.LabelsField:
		if pairs, ok := v.(string); ok {
			return Labels(pairs)
		}
		return v, nil
	case admin.PerMetricField:
		if _, isObject := v.(map[string]any); isObject {
			return v, nil
		}
		return PerMetric(strings.Trim(text, `"`))
	case admin.BoolField:
		if b, ok := usertext.Bool(text); ok {
			return b, nil
		}
		return nil, fmt.Errorf("want true or false")
	case admin.NumberField:
		if n, err := usertext.NumberOf(path, text); err == nil {
			return n, nil
		}
		return v, nil
	default:
		return v, nil
	}
}

// wholeNumbers converts the whole numbers in a JSON value to int64. Other numbers are left as
// written, so that the server rejects them.
func wholeNumbers(v any) any {
	switch v := v.(type) {
	case json.Number:
		if n, err := usertext.Number(v.String()); err == nil {
			return n
		}
	case map[string]any:
		for key, inner := range v {
			v[key] = wholeNumbers(inner)
		}
	case []any:
		for i, inner := range v {
			v[i] = wholeNumbers(inner)
		}
	}
	return v
}

// SettingsChanges describes each setting that has changed. The first argument holds the previous
// values, keyed by field path.
func SettingsChanges(was map[string]string, settings map[string]any) []string {
	is := map[string]string{}
	admin.Flatten("", settings, is)
	var lines []string
	for _, path := range allKeys(was, is) {
		if was[path] != is[path] {
			lines = append(lines, fmt.Sprintf("%s: %s -> %s", path, cmp.Or(was[path], "default"), cmp.Or(is[path], "default")))
		}
	}
	return lines
}
