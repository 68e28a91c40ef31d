// Package fields parses tenant and settings fields from files and command-line arguments, and
// describes the differences between two versions of an object.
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
	if object[outer] == nil { // create the nested object, which the server omits if none of its fields are set
		object[outer] = map[string]any{}
	}
	inner, ok := object[outer].(map[string]any)
	if !ok {
		return fmt.Errorf("the setting %s has no fields", outer)
	}
	return Set(inner, rest, value)
}

// Default is the value that resets a field.
const Default = "default"

// Reset removes a field by its path, so that its default applies, along with the objects that
// become empty. Resetting ha.enabled removes the whole ha object, because the presence of that
// object enables deduplication.
func Reset(object map[string]any, path string) {
	outer, rest, isInner := strings.Cut(path, ".")
	inner, _ := object[outer].(map[string]any)
	if isInner && path != "ha.enabled" {
		Reset(inner, rest)
		if len(inner) > 0 || outer == "tenant_defaults" { // the server fills an omitted tenant_defaults with values
			return
		}
	}
	delete(object, outer)
}

// Distinct returns the first occurrence of each value, in order.
func Distinct[T comparable](values []T) []T {
	seen := map[T]bool{}
	return slices.DeleteFunc(values, func(v T) bool {
		was := seen[v]
		seen[v] = true
		return was
	})
}

// Names splits a list of names separated by commas or spaces.
func Names(text string) []string {
	return append([]string{}, strings.Fields(strings.ReplaceAll(text, ",", " "))...)
}

// RemoveReadOnly removes the server-computed fields from an object so that it can be sent back in a
// PUT. It returns the object's version.
func RemoveReadOnly(object Object, fields []admin.Field) (version int64) {
	version = object.Version()
	for _, f := range fields {
		if f.ReadOnly || f.Path == "id" {
			delete(object, f.Path)
		}
	}
	return version
}

// allKeys returns the sorted union of the keys of both maps.
func allKeys(a, b map[string]string) []string {
	both := map[string]string{}
	maps.Copy(both, a)
	maps.Copy(both, b)
	return slices.Sorted(maps.Keys(both))
}
