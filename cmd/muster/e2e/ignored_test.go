package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// warnings runs a command that must succeed, and returns the warnings on its stderr.
func (b *bed) warnings(args ...string) string {
	b.t.Helper()
	out, msg, code := b.try(0, args...)
	require.Zero(b.t, code, "%v: %s", args, msg)
	require.NotContains(b.t, out, "warning", args)
	return strings.Join(regexp.MustCompile(`(?m)^warning: .*`).FindAllString(msg, -1), "\n")
}

// shownFields returns the fields of the JSON object that a command prints, by path.
func (b *bed) shownFields(args ...string) map[string]string {
	b.t.Helper()
	var object map[string]any
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(0, args...)), &object))
	flat := map[string]string{}
	admin.Flatten("", object, flat)
	return flat
}

func TestRepeatedValuesAreUsedOrGetAWarning(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		require.Empty(t, b.warnings(wordsOf("tenant create a --ha-cluster-labels x,y --ha-cluster-labels y --ha-cluster-labels z")...))
		require.Equal(t, `["x","y","z"]`, b.shownFields("tenant", "show", "a")["ha.cluster_labels"])
		require.Equal(t, "read-write", b.shownFields(wordsOf("tenant token create a --access read --access write -o json")...)["access"])
		b.cli(0, wordsOf("ring create r --tenants p --tenants q --nodes n1 --nodes n1 --replication-factor 1 --slots 8")...)
		require.Contains(t, b.cli(0, "ring", "list"), "p, q")

		got := b.warnings(wordsOf("settings set max_tenants=5 max_tenants=6 version=1 tenant_defaults.ha.cluster_labels=x tenant_defaults.ha.cluster_labels=y")...)
		require.Equal(t, "warning: max_tenants was given more than once: only the last value is used\nwarning: version is read-only and is ignored", got)
		settings := b.shownFields("settings", "show")
		require.Equal(t, []string{"6", `["x","y"]`}, []string{settings["max_tenants"], settings["tenant_defaults.ha.cluster_labels"]})

		require.Contains(t, b.warnings(wordsOf("ring plan --weight n1=50 --weight n1=200")...), "--weight n1 was given more than once")
		got = b.warnings("ring", "import", "--dry-run", "-f", yamlFile(t, `[{"endpoints":["e:1"]}]`), "--node", "e:1=n2", "--node", "e:1=n1", "--node", "typo:1=n1")
		require.Contains(t, got, "--node e:1 was given more than once")
		require.Contains(t, got, "--node typo:1 is ignored")
	})
}

func TestTheWordDefaultResetsEveryTenantField(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a", "--active-series", "default")
		for _, f := range admin.TenantFields() {
			if f.ReadOnly || f.Path == "id" {
				continue
			}
			value := map[admin.FieldType]string{admin.DurationField: "30m", admin.NumberField: "500", admin.BoolField: "true", admin.ListField: "[]"}[f.Type]
			shown := f.Path
			switch {
			case f.Values != nil:
				value = f.Values[len(f.Values)-1]
			case f.Path == "shards":
				value = "2"
			case f.Path == "ha.failover":
				value = "1m"
			case f.Path == "series_retention":
				value = yamlFile(t, "- {match: m, keep: 2d}")
			case f.Type == admin.PerMetricField:
				value, shown = "5k,up=7", f.Path+".metrics.up"
			case f.Type == admin.LabelsField:
				value, shown = "x=y", f.Path+".x"
			case strings.HasSuffix(f.Path, "_url"):
				value = "https://example.org/{expr}"
			case value == "":
				value = "x"
			}
			flag, setting := "--"+cli.TenantFlag(f)+"=", "tenant_defaults."+f.Path
			b.cli(0, "tenant", "set", "a", flag+value)
			require.NotEqual(t, f.Default, b.shownFields("tenant", "show", "a")[shown], f.Path)
			b.cli(0, "tenant", "set", "a", flag+"default")
			require.Equal(t, f.Default, b.shownFields("tenant", "show", "a")[shown], f.Path)

			text := f.Path + ": default"
			if outer, inner, isNested := strings.Cut(f.Path, "."); isNested {
				text = outer + ": {" + inner + ": default}"
			}
			if f.Path != "ha.enabled" { // an ha section enables deduplication
				b.cli(0, "tenant", "set", "a", flag+value)
				b.cli(0, "tenant", "apply", "-f", yamlFile(t, "id: a\n"+text))
				require.Equal(t, f.Default, b.shownFields("tenant", "show", "a")[shown], f.Path)
			}
			switch f.Path {
			case "state", "series_retention", "rules.also": // tenant_defaults has none of these fields
			case "durability": // its default is stored in the settings
				b.cli(0, "settings", "set", setting+"=write")
				require.Equal(t, "write", b.shownFields("settings", "show")[setting])
				b.cli(0, "settings", "set", setting+"=default")
				require.Equal(t, "fsync", b.shownFields("settings", "show")[setting])
			default:
				b.cli(0, "settings", "set", setting+"="+value)
				b.cli(0, "settings", "set", setting+"=default")
				require.NotContains(t, b.shownFields("settings", "show"), "tenant_defaults."+shown)
			}
		}
		b.cli(0, "tenant", "set", "a", "--ha=default")
		b.cli(0, "tenant", "set", "a", "--ha-failover", "default")
		require.NotContains(t, b.shownFields("tenant", "show", "a"), "ha.enabled", "a reset must not enable deduplication")

		b.cli(0, "settings", "set", "default_tenant=default")
		require.Equal(t, "default", b.shownFields("settings", "show")["default_tenant"])
		b.cli(0, "tenant", "apply", "-f", yamlFile(t, `{"id": "default", "ha": {"replica_label": "default"}}`))
		require.Equal(t, "default", b.shownFields("tenant", "show", "default")["ha.replica_label"])
	})
}

func TestWarningsOfFieldsGoToStderrInEveryFormat(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		for _, format := range []string{"text", "json"} {
			warnings := func(args ...string) string { return b.warnings(append(args, "-o", format)...) }
			apply := func(text string) string {
				return warnings("tenant", "apply", "-f", yamlFile(t, "id: "+format+"\n"+text))
			}
			require.Contains(t, warnings("tenant", "create", format, "--retention", "6m"), "minutes")
			snapshot := filepath.Join(t.TempDir(), "snapshot")
			b.cli(0, "snapshot", "save", snapshot)
			require.Contains(t, warnings("tenant", "set", format, "--retention", "15d", "--bucket-retention", "2y"), "no node has a bucket")
			require.Contains(t, warnings("settings", "set", "tenant_defaults.retention=18m", "--dry-run"), "minutes")
			require.Contains(t, warnings("snapshot", "restore", snapshot, "--dry-run"), "tenant "+format+": retention 6m is in minutes")
			require.Contains(t, apply("retention: 60m"), "minutes")
			require.Contains(t, apply("out_of_order_window: 1m"), "the minimum")
			for range 2 { // the second time, the tenant is unchanged
				require.Equal(t, 1, strings.Count(apply("ring: gold"), `ring "gold" is ignored`))
			}
			require.Contains(t, apply("relabel: [{target_label: a, replacement: b\u00a0}]"), "line 2 has a non-breaking space")

			shown := b.cli(0, "tenant", "show", format)
			require.Empty(t, warnings("tenant", "apply", "-f", yamlFile(t, shown)))
			edited := yamlFile(t, strings.Replace(shown, `"15d"`, `"30d"`, 1))
			require.Contains(t, warnings("tenant", "apply", "-f", edited), "read-only fields are ignored: effective_defaults")
		}
	})
}

func TestQueryPrintsInfosAndAcceptsATenantsToken(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		now := time.Now().UnixMilli()
		b.write(0, "a", append(batch("m", 2, now-2000), batch("m", 2, now-1000)...)...)
		b.write(0, "b", batch("m", 3, now)...)
		_, msg, _ := b.try(0, "query", "-t", "a", "rate(m[5m])")
		require.Contains(t, msg, "info: PromQL info: metric might not be a counter")
		_, msg, _ = b.try(0, "query", "-t", "a", "absent_metric", "--start", "now-1m")
		require.Equal(t, "no series\n", msg)
		_, msg, _ = b.try(0, "query", "-t", "a", "--all-tenants", "m")
		require.Contains(t, msg, "-t and --all-tenants cannot be combined")

		tenantToken, operatorToken := yamlFile(t, b.cli(0, "tenant", "token", "create", "a")), yamlFile(t, b.cli(0, "token", "create", "--role", "admin"))
		addresses := b.nodes[0].node.Addresses()
		query := func(address, token string, more ...string) (string, int) {
			var out bytes.Buffer
			code := cli.Run(t.Context(), append([]string{"muster", "query", "count(m)", "--server", "http://" + address, "--token-file", token}, more...), &out, &out)
			return out.String(), code
		}
		for _, more := range [][]string{nil, {"-t", "a"}} {
			out, code := query(addresses.Write, tenantToken, more...)
			require.Zero(t, code, out)
			require.Equal(t, b.cli(0, "query", "-t", "a", "count(m)"), out)
		}
		out, code := query(addresses.Write, tenantToken, "-t", "b")
		require.Equal(t, exitDenied, code, out)
		require.NotContains(t, out, "--remote-write.address")
		out, code = query(addresses.Write, tenantToken, "--all-tenants")
		require.Equal(t, exitUsage, code, out)
		out, _ = query(addresses.HTTP, tenantToken)
		require.Contains(t, out, "--remote-write.address")
		var status bytes.Buffer
		code = cli.Run(t.Context(), []string{"muster", "cluster", "status", "--server", "https://" + addresses.HTTP, "--token-file", tenantToken}, &status, &status)
		require.Equal(t, 1, code)
		require.Contains(t, status.String(), "http://HOST:19291")
		out, code = query(addresses.HTTP, operatorToken, "-t", "a")
		require.Equal(t, exitUsage, code, "an operator's token must not be sent unencrypted: %s", out)
	})
}

func TestTablesShowADeadNodeAsUnreachable(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		b.settle()
		b.stop(2)
		for _, command := range []string{"status", "members"} {
			testkit.Eventually(t, "the table of "+command+" shows n3 as unreachable", func() error {
				out, _, _ := b.try(0, "cluster", command)
				if !regexp.MustCompile(`(?ms)^n2 [^\n]* active .*^n3 [^\n]* unreachable `).MatchString(out) {
					return errors.New(out)
				}
				return nil
			})
			out, _, _ := b.try(0, "cluster", command, "-o", "json")
			require.Equal(t, 3, strings.Count(out, `"state": "active"`), out)
		}
	})
}
