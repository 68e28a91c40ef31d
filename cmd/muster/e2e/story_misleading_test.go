package e2e

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore/providers/filesystem"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// askAsTenantA sends a request to the first node's write port, and returns the successful response.
func (b *bed) askAsTenantA(method, path, contentType, body string) (string, http.Header) {
	t := b.t
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+b.nodes[0].cfg.Write+"/api/v1/"+path, strings.NewReader(body))
	require.NoError(t, err)
	r.Header.Set("THANOS-TENANT", "a")
	r.Header.Set("Content-Type", contentType)
	resp, err := b.client.Do(r)
	require.NoError(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, resp.StatusCode, "%s", text)
	return string(text), resp.Header
}

// exportSums sends the same sum from each scope, and returns the response.
func (b *bed) exportSums(params string, temporality int, scopes ...string) string {
	var parts []string
	for _, name := range scopes {
		time.Sleep(time.Second)
		parts = append(parts, fmt.Sprintf(`{"scope":{"name":%q},"metrics":[{"name":"calls","sum":{"aggregationTemporality":%d,"dataPoints":[{"timeUnixNano":"%d","asInt":"5"}]}}]}`,
			name, temporality, time.Now().UnixNano()))
	}
	text, _ := b.askAsTenantA(http.MethodPost, "otlp/v1/metrics"+params, "application/json",
		`{"resourceMetrics":[{"resource":{"attributes":[{"key":"os","value":{"stringValue":"linux"}}]},"scopeMetrics":[`+strings.Join(parts, ",")+`]}]}`)
	return text
}

func TestOTLPScopesAndDeltasArePointedOut(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const delta, cumulative = 1, 2
		b := slottedBed(t, 1, 1, fewSlots)
		require.Contains(t, b.cli(0, "settings", "show", "-o", "json"), `"promote_scope_metadata": true`, "as in a new cluster")
		b.cli(0, "settings", "set", "tenant_defaults.otlp.promote_resource_attributes=os", "tenant_defaults.otlp.promote_scope_metadata=default")
		b.cli(0, "tenant", "create", "a")
		require.Contains(t, b.exportSums("", cumulative, "cache", "db"), "otlp.promote_scope_metadata")
		testkit.Until(t, "the status warns", func() bool { return len(b.otlpAlarms(0)) == 1 })
		b.cli(0, strings.Fields(b.otlpAlarms(0)[0].Next[0].Command)[1:]...)
		require.Empty(t, b.otlpAlarms(0))
		require.NotContains(t, b.exportSums("", cumulative, "cache", "db"), "scope")
		require.Len(t, b.query(0, "-t", "a", `calls{otel_scope_name!="",os="linux"} == 5`), 2, "the default list still applies")

		b.cli(0, "settings", "set", "tenant_defaults.otlp.promote_scope_metadata=true")
		b.cli(0, "tenant", "set", "a", "--promote-scope-metadata=false")
		require.Contains(t, b.exportSums("", cumulative, "cache", "db"), "scope")
		b.cli(0, "tenant", "set", "a", "--promote-scope-metadata=default", "--promote-resource-attributes", "")
		require.NotContains(t, b.exportSums("", cumulative, "cache", "db"), "scope")

		require.Contains(t, b.exportSums("", delta, "cache"), "delta temporality")
		testkit.Until(t, "the status warns", func() bool { return len(b.otlpAlarms(0)) == 1 })
		require.Contains(t, b.cli(0, "cluster", "status"), `tenant a: OTLP metrics such as "calls" have delta temporality`)
	})
}

func TestAnUnusedTenantParameterGetsAWarning(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const warning = "the tenant parameter is ignored on this port, and the request was for tenant a"
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		require.Contains(t, b.exportSums("?tenant=b", 2, "cache"), warning)
		for _, path := range []string{"query", "series", "labels", "label/job/values", "metadata", "rules", "status/tsdb", "status/buildinfo"} {
			params := "?query=calls&"
			if path == "series" {
				params = "?match[]=calls&"
			}
			text, _ := b.askAsTenantA(http.MethodGet, path+params+"tenant=b", "", "")
			require.Contains(t, text, warning, path)
			text, header := b.askAsTenantA(http.MethodGet, path+params+"tenant=a", "", "")
			require.NotContains(t, text+header.Get("Muster-Warning"), warning, path)
		}
		text, header := b.askAsTenantA(http.MethodPost, "query", "application/x-www-form-urlencoded", "query=calls&tenant=b")
		require.Contains(t, text, warning)
		require.Contains(t, text, `"5"]`)
		require.Equal(t, "true", header.Get("Muster-Complete"))
	})
}

func TestTheStatusNamesAddedExternalLabels(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir, now := t.TempDir(), time.Now().UnixMilli()
		objects, err := filesystem.NewBucket(dir)
		require.NoError(t, err)
		for _, pairs := range []string{"tenant_id a receive_replica 0 site eu receive true", "tenant_id b receive_replica 0"} {
			apitest.Block{ID: ulid.Make(), External: labels.FromStrings(strings.Fields(pairs)...), MinTime: now, MaxTime: now + 1}.UploadMeta(t, objects)
		}
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", dir)
		})
		b.cli(0, "settings", "set", "history=read")
		b.cli(0, "tenant", "create", "b")
		b.cli(0, "tenant", "create", "a")
		awaitWarning := func() {
			testkit.Until(t, "the status warns", func() bool { return strings.Contains(b.cli(0, "cluster", "status"), "(tenant a: receive, site)") })
		}
		awaitWarning()
		snapshot := filepath.Join(b.dir, "backup")
		b.cli(0, "snapshot", "save", snapshot)
		for _, undo := range [][]string{
			{"settings", "set", "ignored_external_labels="}, {"settings", "set", "ignored_external_labels=default"}, {"snapshot", "restore", snapshot},
		} {
			b.cli(0, "settings", "set", "ignored_external_labels=receive,site")
			time.Sleep(5 * time.Second)
			require.NotContains(t, b.cli(0, "cluster", "status"), "external labels")
			b.cli(0, undo...)
			awaitWarning()
		}
	})
}
