//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestARealPrometheusAnswersFromAnExportAsTheClusterDoes(t *testing.T) {
	t.Parallel()
	testkit.Long(t)
	program := testkit.Program(t, "prometheus")
	b := newBed(t, 1, 1)
	b.cli(0, "tenant", "create", "a", "--out-of-order-window", "1d")
	b.writeForExport()
	dir, address := t.TempDir(), freeAddress(t, testkit.Host(t, 0))
	b.cli(0, "tenant", "export", "a", dir)
	cmd := exec.Command(program, "--config.file", b.save("prometheus.yml", ""), "--storage.tsdb.path", dir, "--web.listen-address", address, "--enable-feature=native-histograms")
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	testkit.Until(t, "Prometheus is ready", func() bool {
		a, err := fleet.Ask(t.Context(), b.client, http.MethodGet, "http://"+address+"/-/ready", nil, nil)
		return err == nil && a.Status == http.StatusOK
	})
	end := time.Now().Unix() + 60
	for _, expr := range []string{"count(large)", `sum_over_time(z[3h])`, "histogram_count(latency)", "histogram_sum(latency)", "sum(count_over_time(large[1d]))"} {
		form := url.Values{"query": {expr}, "start": {fmt.Sprint(end - 40*1800)}, "end": {fmt.Sprint(end)}, "step": {"1800"}}
		var results [2]struct{ Data struct{ Result []any } }
		for i, from := range []string{b.nodes[0].cfg.Write, address} {
			require.NoError(t, json.Unmarshal(b.request(http.MethodGet, from, "/api/v1/query_range?"+form.Encode(), map[string]string{"THANOS-TENANT": "a"}).Body, &results[i]))
		}
		require.NotEmpty(t, results[0].Data.Result, expr)
		require.Equal(t, results[0], results[1], expr)
	}
}

func TestPromtoolDumpsAnExport(t *testing.T) {
	t.Parallel()
	testkit.Long(t)
	program := testkit.Program(t, "promtool")
	b := newBed(t, 1, 1)
	b.cli(0, "tenant", "create", "a", "--out-of-order-window", "1d")
	for hours := range time.Duration(20) {
		b.write(0, "a", batch("m", 3, time.Now().Add(-hours*time.Hour).UnixMilli())...)
	}
	dir := t.TempDir()
	for range 2 { // promtool must leave nothing that disturbs the next export
		messages, _ := b.exportA(0, dir)
		require.NotContains(t, messages, "warning")
		out, err := exec.Command(program, "tsdb", "dump", dir).Output()
		require.NoError(t, err)
		require.Equal(t, 60, strings.Count(string(out), `__name__="m"`))
	}
}
