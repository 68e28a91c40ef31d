package admin

import (
	"strings"
	"testing"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestSettings(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		got := b.call("GET", "/settings", "", 200)
		want := `{"default_tenant":"default-tenant","tenant_label":"tenant_id","replica_label":"receive_replica","tenant_auth":"token",` +
			`"tenant_certificate_field":"","split_tenant_label":"","keep_split_label":false,"auto_create_tenants":true,"max_tenants":10000,` +
			`"tenant_defaults":{"retention":"15d","out_of_order_window":"2h","future_window":"10m","durability":"fsync","limits":{"label_names_per_series":64,` +
			`"label_name_length":1024,"label_value_length":4096,"exemplars":100000},` +
			`"ha":{"enabled":true},"otlp":{"promote_scope_metadata":true},"rules":{"max_sample_wait":"15m"}},"dead_after":"30m","maintenance":false,"move_series_per_second":20000,` +
			`"query_timeout":"2m","query_samples":50000000,"query_concurrency":20,"query_cache":true,"query_folding":true,"deletion_delay":"1d","history":"manage","ignored_external_labels":[],` +
			`"trusted_networks":["127.0.0.0/8","::1/128"],"version":`
		if !strings.HasPrefix(got.text, want) {
			t.Errorf("settings %s\nwant %s", got.text, want)
		}
		b.call("PUT", "/settings", got.text, 200)
		b.call("PUT", "/settings", `{"tenant_auth":"header","auto_create_tenants":false,"tenant_defaults":{"retention":0},"dead_after":"1h"}`, 200)
		var s settingsObject
		b.call("GET", "/settings", "", 200).as(&s)
		if *s.TenantAuth != "header" || *s.AutoCreateTenants || *s.TenantDefaults.Retention != "0s" || *s.DeadAfter != "1h" || *s.MaxTenants != 10_000 || *s.TenantLabel != "tenant_id" {
			t.Errorf("settings %+v", s)
		}
		b.call("PUT", "/settings", `{"query_timeout":"30s","query_samples":1000000,"query_concurrency":5}`, 200)
		if got := b.call("GET", "/settings", "", 200); !strings.Contains(got.text, `"query_timeout":"30s","query_samples":1000000,"query_concurrency":5,`) {
			t.Errorf("settings %s", got.text)
		}
		b.call("PUT", "/settings", `{}`, 200)
		if q := b.node.State().QuerySettings(); q != state.DefaultQuerySettings() {
			t.Errorf("what is left out in a PUT is the default, and not %+v", q)
		}
		if got := b.node.State().Settings().GetHistory(); got != state.HistoryManage {
			t.Errorf("a PUT without history has changed it to %q", got)
		}
		for field, body := range map[string]string{
			"history":                   `{"history":"all"}`,
			"query_timeout":             `{"query_timeout":"10ms"}`,
			"query_samples":             `{"query_samples":0}`,
			"query_concurrency":         `{"query_concurrency":-1}`,
			"tenant_auth":               `{"tenant_auth":"none"}`,
			"tenant_certificate_field":  `{"tenant_auth":"certificate"}`,
			"tenant_label":              `{"tenant_label":"other"}`,
			"replica_label":             `{"replica_label":"other"}`,
			"dead_after":                `{"dead_after":"never"}`,
			"max_tenants":               `{"max_tenants":0}`,
			"default_tenant":            `{"default_tenant":"a b"}`,
			"tenant_defaults.retention": `{"tenant_defaults":{"retention":"x"}}`,
			"auto_create_tenants":       `{"auto_create_tenants":"yes"}`,
			"maintenance":               `{"maintenance":"on"}`,
			"split_tenant_label":        `{"split_tenant_label":"__name__"}`,
			"colour":                    `{"colour":1}`,
		} {
			b.refused("PUT", "/settings", body, 400, field)
		}
	})
}
