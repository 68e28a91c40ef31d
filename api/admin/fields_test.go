package admin

import (
	"reflect"
	"slices"
	"testing"
)

// TestFieldsAreThoseOfTheObjects checks that the documented fields match the Go types that requests
// are decoded into, and that each field has a description.
func TestFieldsAreThoseOfTheObjects(t *testing.T) {
	for name, c := range map[string]struct {
		fields []Field
		object any
	}{"settings": {SettingsFields(), settingsObject{}}, "tenant": {TenantFields(), Tenant{}}} {
		var got []string
		for _, f := range c.fields {
			got = append(got, f.Path)
			if f.Description == "" || f.Type == "" {
				t.Errorf("%s: %s has no description or no type: %+v", name, f.Path, f)
			}
		}
		computed := pathsOf("", reflect.TypeFor[provenance]())
		got = slices.DeleteFunc(got, func(path string) bool { return slices.Contains(computed, path) })
		want := slices.DeleteFunc(pathsOf("", reflect.TypeOf(c.object)), func(path string) bool { return slices.Contains(computed, path) })
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("%s has the fields\n%v, want\n%v", name, got, want)
		}
	}
}

func pathsOf(prefix string, t reflect.Type) []string {
	fields, _ := fieldsOf(t)
	var paths []string
	for name, of := range fields {
		if inner := pathsOf(prefix+name+".", of); inner != nil && name != "placement" && name != "series_per_metric" { // each is one field
			paths = append(paths, inner...)
			continue
		}
		paths = append(paths, prefix+name)
	}
	return paths
}

func TestDefaultSettings(t *testing.T) {
	settings, err := DefaultSettings()
	ok(t, err)
	for path, want := range map[string]string{
		"tenant_auth": "token", "max_tenants": "10000", "deletion_delay": "1d", "query_timeout": "2m",
		"tenant_defaults.retention": "15d", "tenant_defaults.limits.exemplars": "100000", "tenant_defaults.limits.active_series": "",
	} {
		if settings[path] != want {
			t.Errorf("%s is %q, want %q", path, settings[path], want)
		}
	}
}
