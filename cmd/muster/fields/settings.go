package fields

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usertext"
)

// SettingValue parses the value of a FIELD=VALUE argument according to the field's type. The value
// null selects the default.
func SettingValue(path, text string) (any, error) {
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
	f, known := fieldAt(admin.SettingsFields(), path)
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
