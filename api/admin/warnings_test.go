package admin

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestFieldsWithoutTheIntendedEffectGetAWarning(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		check := func(path, body, want string) {
			for _, query := range []string{"?dry_run=true", ""} {
				var got struct{ Warnings []string }
				b.call("PUT", path+query, body, 200).as(&got)
				if want == "" {
					require.Empty(t, got.Warnings, body)
				} else {
					require.Contains(t, strings.Join(got.Warnings, "\n"), want, body)
				}
			}
		}
		for spec, want := range map[string]string{
			`{"retention":"6m"}`:              "retention 6m is in minutes, not months; for months, write 180d",
			`{"retention":"60m"}`:             "retention 60m is in minutes",
			`{"bucket_retention":"18m"}`:      "bucket_retention 18m is in minutes",
			`{"retention":"2y6m"}`:            "retention 2y6m ends in minutes, not months; for months, write 910d",
			`{"out_of_order_window":"12m"}`:   "out_of_order_window 12m is in minutes",
			`{"bucket_retention":"2y"}`:       "no node has a bucket, so samples are deleted after the retention of 15d",
			`{"out_of_order_window":"1m"}`:    "out_of_order_window 1m has the effect of the minimum, 10m",
			`{"limits":{"burst_samples":10}}`: "burst_samples has no effect",
			`{"relabel":[{"action":"drop","source_labels":["a"],"target_label":"b","modulus":2}]}`: "relabel[0]: the action drop ignores modulus and target_label",
			`{"ha":{"cluster_labels":["a","default"]}}`:                                            `ha.cluster_labels contains "default" as a name`,
			`{"otlp":{"promote_resource_attributes":["default"]}}`:                                 `otlp.promote_resource_attributes contains "default" as a name`,

			`{"retention":"1h","out_of_order_window":"10m"}`:                           "",
			`{"retention":0,"limits":{"burst_samples":10,"samples_per_second":1}}`:     "",
			`{"relabel":[{"action":"drop","source_labels":["a"],"replacement":"$1"}]}`: "",
		} {
			check("/settings", `{"tenant_defaults":`+spec+`}`, want)
			check("/settings", `{}`, "")
			check("/tenants/a", spec, want)
		}
		check("/tenants/a", `{"ha":{"enabled":false,"failover":"1m"}}`, "no effect while ha.enabled is false")
		check("/settings", `{"deletion_delay":"6m"}`, "deletion_delay 6m is in minutes")
		check("/settings", `{"deletion_delay":"1d","dead_after":"12m"}`, "")
		check("/tenants/a", `{"retention":"5y","series_retention":[{"keep":"2y6m"}]}`, "series_retention[0].keep 2y6m ends in minutes")
		require.NotContains(t, b.call("PUT", "/tenants/a", `{"retention":"5y","series_retention":[{"keep":"910d"}]}`, 200).text, "months")
		check("/tenants/a", `{"shards":65536}`, "shards 65536 has the effect of")
		check("/tenants/new", `{"ring":"gold"}`, `tenant new: ring "gold" is ignored`)
		check("/tenants/a", `{"ring":"default","shards":"all","ha":{"enabled":false}}`, "")
		check("/settings", `{"default_tenant":"x"}`, "default_tenant has no effect")
		check("/settings", `{"tenant_certificate_field":"commonName"}`, "tenant_certificate_field has no effect")
		check("/settings", `{"tenant_label":""}`, "an empty tenant_label")
		check("/settings", `{"tenant_auth":"header","default_tenant":"y"}`, "")

		require.NotContains(t, b.call("GET", "/cluster/status", "", 200).text, "bucket_retention")
		b.call("PUT", "/tenants/a", `{"bucket_retention":"2y"}`, 200)
		require.Contains(t, b.call("GET", "/cluster/status", "", 200).text, "bucket_retention has no effect for a: no node has a bucket")

		require.Contains(t, b.call("PUT", "/tenants/a", `{"limits":[]}`, 400).text, "limits: got a list, want an object")
		require.Contains(t, b.call("PUT", "/tenants/a", `{"state":{}}`, 400).text, "state: got an object, want a string")
		require.Contains(t, b.call("PUT", "/tenants/a", `{"state":true}`, 400).text, "state: got a boolean, want a string")
		require.Contains(t, b.call("PUT", "/tenants/a", "```json\n{}\n```", 400).text, "Markdown code fence")
		require.Contains(t, b.call("PUT", "/tenants/a", "{\"state\":\u00a0\"active\"}", 400).text, "non-breaking space")
	})
}
