package cli

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/fields"
)

// editableTenantFields returns the tenant fields that an operator can change.
func editableTenantFields() []admin.Field {
	return slices.DeleteFunc(slices.Clone(admin.TenantFields()), func(f admin.Field) bool { return f.ReadOnly || f.Path == "id" })
}

// TenantFlag returns the name of the flag that sets a tenant field: active-series for
// limits.active_series, ha-failover for ha.failover, and ha for ha.enabled.
func TenantFlag(f admin.Field) string {
	if strings.HasPrefix(f.Path, "ha.") || f.Path == state.RulesAlsoField {
		return strings.NewReplacer(".enabled", "", ".", "-", "_", "-").Replace(f.Path)
	}
	return strings.ReplaceAll(f.Path[strings.LastIndexByte(f.Path, '.')+1:], "_", "-")
}

// tenantFlags returns one flag per editable tenant field, for `tenant create` or `tenant set`.
func tenantFlags(create bool) []cli.Flag {
	var flags []cli.Flag
	for _, f := range editableTenantFields() {
		name, text := TenantFlag(f), "unchanged"
		if create {
			text = cmp.Or(f.Default, "from tenant_defaults")
		}
		switch f.Type {
		case admin.NumberField:
			flags = append(flags, &cli.Int64Flag{Name: name, Usage: f.Description, DefaultText: text})
		case admin.BoolField:
			flags = append(flags, &cli.BoolFlag{Name: name, Usage: f.Description, DefaultText: text})
		case admin.NamesField, admin.PerMetricField:
			flags = append(flags, &cli.StringSliceFlag{Name: name, Usage: f.Description, DefaultText: text})
		case admin.LabelsField:
			flags = append(flags, &cli.StringSliceFlag{Name: name, Usage: "NAME=VALUE pairs: " + f.Description, DefaultText: text})
		case admin.ListField:
			flags = append(flags, &cli.StringFlag{Name: name, Usage: "file with " + f.Description + "; - reads stdin, and [] is the empty list", DefaultText: text})
		default:
			flags = append(flags, &cli.StringFlag{Name: name, Usage: f.Description, DefaultText: text})
		}
	}
	return flags
}

// resetsTenantField reports whether a command's flag belongs to a tenant field and has the value
// that resets the field. A file of rules with that name takes precedence.
func resetsTenantField(command, flag, value string) bool {
	if command != "muster tenant set" && command != "muster tenant create" || value != fields.Default {
		return false
	}
	return slices.ContainsFunc(editableTenantFields(), func(f admin.Field) bool {
		if TenantFlag(f) != flag {
			return false
		}
		file, err := os.Stat(value)
		return f.Type != admin.ListField || err != nil || file.IsDir()
	})
}

// resetTenantFields removes the fields whose flags have the value "default" from a tenant object.
func resetTenantFields(c *cli.Context, tenant map[string]any) {
	for _, f := range editableTenantFields() {
		if slices.Contains(typedFlagsOf(c).reset, TenantFlag(f)) {
			fields.Reset(tenant, f.Path)
		}
	}
}

// tenantFromFlags returns a tenant object with the fields whose flags are set.
func tenantFromFlags(c *cli.Context) (map[string]any, error) {
	tenant := map[string]any{}
	for _, f := range editableTenantFields() {
		flag := TenantFlag(f)
		if !c.IsSet(flag) {
			continue
		}
		value := c.Value(flag)
		switch f.Type {
		case admin.NamesField:
			value = fields.AsServed(f.Path, fields.Distinct(fields.Names(flagText(c, flag))))
		case admin.LabelsField, admin.PerMetricField:
			parse := fields.Labels
			if f.Type == admin.PerMetricField {
				parse = fields.PerMetric
			}
			object, err := parse(flagText(c, flag))
			if err != nil {
				return nil, usageError(fmt.Errorf("--%s: %w", flag, err))
			}
			value = object
		case admin.ListField:
			normalize := fields.NormalizeRelabel
			if f.Path == fields.SeriesRetention {
				normalize = fields.NormalizeSeriesRetention
			}
			rules, err := readListFile(c, c.String(flag), normalize)
			if err != nil {
				return nil, err
			}
			value = rules
		}
		if err := fields.Set(tenant, f.Path, value); err != nil {
			return nil, err
		}
	}
	return tenant, nil
}
