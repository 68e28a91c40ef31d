package cli

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/fields"
)

const settingsPath = "/api/v1/settings"

func settingsCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "settings",
		Usage: "show and change cluster-wide settings",
		Subcommands: []*cli.Command{
			{
				Name: "show", Usage: "show the settings",
				Action: func(c *cli.Context) error { return showObject(c, std, settingsPath) },
			},
			{
				Name: "set", Usage: "change settings, such as max_tenants=500 or tenant_defaults.retention=30d", ArgsUsage: "FIELD=VALUE ...",
				Flags:  changeFlags(retentionNowFlag()),
				Action: func(c *cli.Context) error { return setSettings(c, std) },
			},
		},
	}
}

// setSettings reads the cluster settings, applies the FIELD=VALUE arguments and writes the settings
// back. The write fails if the settings were modified concurrently.
func setSettings(c *cli.Context, std stdio) error {
	settings, err := fetch[map[string]any](c, settingsPath)
	if err != nil {
		return err
	}
	version := fields.RemoveReadOnly(settings, admin.SettingsFields())
	auth, label, before := settings["tenant_auth"], settings["split_tenant_label"], map[string]string{}
	admin.Flatten("", settings, before)
	for _, a := range c.Args().Slice() {
		field, value, ok := strings.Cut(a, "=")
		if !ok {
			return usageError(fmt.Errorf("%q: want FIELD=VALUE", a))
		}
		v, err := fields.SettingValue(field, value)
		if err == nil {
			err = fields.Set(settings, field, v)
		}
		if err != nil {
			return usageError(fmt.Errorf("%q: %w", a, err))
		}
	}
	r := withChangeFlags(c, request{method: http.MethodPut, path: settingsPath, query: queryOf(c, "now"), body: settings, ifVersion: &version})
	err = sendAndPrint(c, std, r, func(a admin.PutOutcome) {
		std.changed("changed the settings", a.Outcome)
		for _, line := range fields.SettingsChanges(before, settings) {
			std.printf("  %s\n", line)
		}
		std.shorterRetention("", a.ShorterRetention, a.DryRun)
		std.bucketRetention("", a.BucketOutcome, a.DryRun)
	})
	if err == nil && settings["tenant_auth"] != auth {
		explainTenantAuth(c, std, fmt.Sprint(settings["tenant_auth"]), fmt.Sprint(settings["default_tenant"]))
	}
	if err == nil && (settings["tenant_auth"] != auth || settings["split_tenant_label"] != label) {
		name, _ := settings["split_tenant_label"].(string)
		std.notef("%s", splitLabelNote(fmt.Sprint(settings["tenant_auth"]), name))
	}
	return err
}
