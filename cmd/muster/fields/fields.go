// Package fields reads the fields of tenants and settings as people write them, in files and as
// arguments, and says how two versions of an object differ.
package fields

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/api/admin"
)

// fieldAt finds a field by its path, such as limits.active_series.
func fieldAt(fields []admin.Field, path string) (admin.Field, bool) {
	at := slices.IndexFunc(fields, func(f admin.Field) bool { return f.Path == path })
	if at < 0 {
		return admin.Field{}, false
	}
	return fields[at], true
}

// Set sets a field by its path, such as limits.active_series.
func Set(object map[string]any, path string, value any) error {
	outer, rest, isInner := strings.Cut(path, ".")
	if !isInner {
		object[path] = value
		return nil
	}
	if object[outer] == nil { // the server leaves out what is not set
		object[outer] = map[string]any{}
	}
	inner, ok := object[outer].(map[string]any)
	if !ok {
		return fmt.Errorf("the setting %s has no fields", outer)
	}
	return Set(inner, rest, value)
}

// Names reads names with commas or spaces between them.
func Names(text string) []string {
	return append([]string{}, strings.Fields(strings.ReplaceAll(text, ",", " "))...)
}

// RemoveReadOnly removes the fields of an object that the server computes, so that the
// object can be sent back. It returns the version.
func RemoveReadOnly(object map[string]any, fields []admin.Field) (version int64) {
	v, _ := object["version"].(float64)
	for _, f := range fields {
		if f.ReadOnly || f.Path == "id" {
			delete(object, f.Path)
		}
	}
	return int64(v)
}

// allKeys returns the keys of both maps in order.
func allKeys(a, b map[string]string) []string {
	both := map[string]string{}
	maps.Copy(both, a)
	maps.Copy(both, b)
	return slices.Sorted(maps.Keys(both))
}
