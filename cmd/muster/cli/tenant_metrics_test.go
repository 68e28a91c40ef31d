package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/usage"
)

func TestOnlyAnExplicitTimeCallsAMetricUnusedInLessThanADay(t *testing.T) {
	token := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(token, []byte("MUSTERT1.secret"), 0o600))
	metrics := func(tracked time.Duration, args ...string) (out, msg string) {
		now := time.Date(2027, 1, 10, 12, 0, 0, 0, time.UTC)
		since := now.Add(-tracked)
		report := usage.Metrics{Time: now, Start: since, End: now, TrackedSince: since, Metrics: []usage.Metric{{Name: "idle"}}}
		report.MarkUnused(usage.MinUnused)
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(report) }))
		defer node.Close()
		var stdout, stderr strings.Builder
		argv := append([]string{"muster", "tenant", "metrics", "a", "--server", node.URL, "--token-file", token}, args...)
		require.Zero(t, Run(t.Context(), argv, &stdout, &stderr), stderr.String())
		return stdout.String(), stderr.String()
	}
	out, _ := metrics(9*time.Minute, "-o", "json")
	require.NotContains(t, out, "unused_since")
	_, msg := metrics(9 * time.Minute)
	require.Contains(t, msg, "a metric without a query may still be in use")
	out, msg = metrics(9*time.Minute, "--unused", "5m")
	require.Contains(t, out, "idle")
	require.Contains(t, msg, "warning: --unused 5m is less than a day")

	out, _ = metrics(24*time.Hour, "-o", "json")
	require.Contains(t, out, "unused_since")
	out, msg = metrics(24*time.Hour, "--unused", "1d")
	require.Contains(t, out, "idle")
	require.NotContains(t, msg, "less than a day")
}

func TestTenantMetricsShowsTheBytesOnDiskAndInTheBucket(t *testing.T) {
	token := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(token, []byte("MUSTERT1.secret"), 0o600))
	for _, c := range []struct{ fields, want string }{
		{`"bytes_per_day":800,"bucket_bytes_per_day":800,"disk_bytes_per_day":200`, `up +1 +200 ?B +800 ?B +100.0%`},
		{`"bytes_per_day":800`, `up +1 +800 ?B +800 ?B +100.0%`}, // as from release 0.9.0
	} {
		body := `{"start":"2027-01-01T00:00:00Z","end":"2027-01-01T02:00:00Z","metrics":[{"name":"up","series":1,` + c.fields + `}]}`
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(body)) }))
		t.Cleanup(node.Close)
		var out strings.Builder
		require.Zero(t, Run(t.Context(), []string{"muster", "tenant", "metrics", "a", "--server", node.URL, "--token-file", token}, &out, &out), out.String())
		t.Log(out.String())
		require.Regexp(t, c.want, out.String())
	}
}
