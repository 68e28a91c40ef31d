package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// yamlFile writes a file for a test and returns its name.
func yamlFile(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "f.yml")
	require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

func TestTenantsTakeValuesAsPeopleTypeThem(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 1, 1)
		shows := func(tenant string, fields ...string) {
			t.Helper()
			text := strings.Join(strings.Fields(b.cli(0, "tenant", "show", tenant)), "")
			for _, field := range fields {
				require.Contains(t, text, field)
			}
		}
		b.cli(0, "tenant", "create", "a", "--active-series", "0100", "--samples-per-second=10k", "--request-bytes", "1MiB", "--retention", "1.5h")
		shows("a", `"active_series":100,`, `"samples_per_second":10000`, `"request_bytes":1048576`, `"retention":"1h30m"`)

		rule := yamlFile(t, "- {source_labels: [a], target_label: b, action: hashmod, modulus: 010}\n")
		file := yamlFile(t, "- id: b\n  retention: 030d\n  limits: {active_series: 01_000, request_bytes: 2 MiB, label_value_length: 4KiB}\n")
		b.cli(0, "tenant", "apply", "-f", file)
		b.cli(0, "tenant", "set", "b", "--relabel", rule)
		shows("b", `"active_series":1000,`, `"request_bytes":2097152`, `"label_value_length":4096`, `"retention":"30d"`, `"modulus":10`)

		for _, step := range []string{"1.5h", " 90 m", "5_400s", "5400"} {
			require.Equal(t, 2, strings.Count(b.cli(0, "query", "-t", "a", "vector(1)", "--start", "1766188800", "--end", "1766194200", "--step", step), "  1\n"), step)
		}
		_, msg, code := b.try(0, "tenant", "set", "a", "--request-bytes", "0.5") // rounding down to 0 would mean no limit
		require.Equal(t, exitUsage, code)
		require.Contains(t, msg, `--request-bytes "0.5": want a whole number`)
		_, _, code = b.try(0, "token", "create", "--role", "viewer", "--ttl", "500us") // rounding down to 0 would mean no expiry
		require.Equal(t, exitUsage, code)

		require.Contains(t, b.cli(0, "settings", "set", "max_tenants=0100"), "max_tenants: 10000 -> 100\n")
		require.Contains(t, b.cli(0, "settings", "set", "tenant_defaults.limits.request_bytes=8MiB"), "request_bytes")
		require.Contains(t, b.cli(0, "settings", "show"), `"request_bytes": 8388608`)
	})
}
