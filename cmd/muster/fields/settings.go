package fields

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usertext"
)

// SettingValue reads the value of FIELD=VALUE by the field's type. null is the default.
func SettingValue(path, text string) (any, error) {
	var v any
	if json.Unmarshal([]byte(text), &v) != nil {
		v = text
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
			var list []any // as JSON has it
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

// SettingsChanges describes each field of the settings that has changed. was has the fields by
// their paths.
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
