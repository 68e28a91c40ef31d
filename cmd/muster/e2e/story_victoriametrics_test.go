//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// valuesAt returns the result of an instant query by series.
func valuesAt(t *testing.T, address, query string, at time.Time) map[string]float64 {
	params := url.Values{"query": {query}, "time": {at.Format(time.RFC3339Nano)}}
	a, err := fleet.Ask(t.Context(), http.DefaultClient, http.MethodGet, "http://"+address+"/api/v1/query?"+params.Encode(), map[string]string{"THANOS-TENANT": "team-a"}, nil)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, a.Status, "%s", a.Body)
	var response struct {
		Data struct{ Result model.Vector }
	}
	require.NoError(t, json.Unmarshal(a.Body, &response))
	values := map[string]float64{}
	for _, s := range response.Data.Result {
		values[s.Metric.String()] = float64(s.Value)
	}
	return values
}

// A Prometheus gets the exact samples from the same vmagent.
func TestTheMoveFromARealVictoriaMetricsKeepsResetsAndIncreases(t *testing.T) {
	testkit.Slowest(t)
	for _, name := range []string{"victoria-metrics", "vmagent", "prometheus", "prometheus-node-exporter", "curl"} {
		testkit.Program(t, name)
	}
	b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.Bucket = bucketConfig(t.TempDir()) })
	b.cli(0, "tenant", "create", "team-a")
	victoria, reference, exporter := freeAddress(t, b.net+".11"), freeAddress(t, b.net+".12"), freeAddress(t, b.net+".13")
	startProgram(t, b.dir, "victoria-metrics", "-httpListenAddr="+victoria, "-storageDataPath=victoria", "-memory.allowedBytes=200MB")
	startProgram(t, b.dir, "prometheus", "--config.file="+b.save("empty.yml", "{}"), "--web.listen-address="+reference, "--web.enable-remote-write-receiver")
	startProgram(t, b.dir, "prometheus-node-exporter", "--web.listen-address="+exporter)
	ask := func(method, address, path string) {
		testkit.Eventually(t, address+" responds", func() error {
			a, err := fleet.Ask(t.Context(), http.DefaultClient, method, "http://"+address+path, nil, nil)
			if err == nil && a.Status != http.StatusOK {
				err = fmt.Errorf("status %d", a.Status)
			}
			return err
		})
	}
	ask(http.MethodGet, victoria, "/health")
	ask(http.MethodGet, reference, "/-/ready")

	guide := readDoc(t, "docs/move-from-victoriametrics.md")
	b.save("team-a.token", b.newTenantToken("team-a"))
	b.save("muster-ca.pem", b.cli(0, "cert", "ca"))
	local := strings.NewReplacer("localhost:8428", victoria, "n1:19291", b.nodes[0].cfg.Write)
	toBoth := strings.Fields(local.Replace(strings.Join(regexp.MustCompile(`(?m)^    -remoteWrite.*`).FindAllString(guide, -1), " ")))
	config := b.save("scrape.yml", fmt.Sprintf("scrape_configs: [{job_name: j, scrape_interval: 1s, static_configs: [{targets: [%q, %q]}]}]", exporter, b.nodes[0].cfg.HTTP))
	scrapeUntil := func(scrapes float64, urls ...string) {
		args := []string{"-promscrape.config=" + config, "-promscrape.noStaleMarkers", "-remoteWrite.queues=1", "-httpListenAddr=" + freeAddress(t, b.net+".14"), "-remoteWrite.tmpDataPath=" + t.TempDir()}
		agent := startProgram(t, b.dir, "vmagent", slices.Concat(args, urls, []string{"-remoteWrite.url=http://" + reference + "/api/v1/write"})...)
		testkit.Until(t, "vmagent has scraped", func() bool { return valuesAt(t, reference, "min(sum_over_time(up[1h]))", time.Now())["{}"] >= scrapes })
		require.NoError(t, agent.Process.Signal(os.Interrupt))
		_, _ = agent.Process.Wait() // the cleanup ignores the status too
	}
	scrapeUntil(3, toBoth[0])
	start := time.Now()
	scrapeUntil(12, toBoth[0])
	scrapeUntil(24, append(toBoth, "-remoteWrite.bearerTokenFile=", "-remoteWrite.tlsCAFile=")...)
	end := time.Now().Add(-4 * time.Second)

	file := filepath.Join(b.dir, "vm.jsonl.gz")
	for round := range 2 {
		ask(http.MethodPost, victoria, "/internal/force_flush")
		time.Sleep(2 * time.Second)
		export := exec.CommandContext(t.Context(), "bash", "-ec", local.Replace(matchIn(t, guide, `(?m)^    (curl .*)`)))
		export.Dir = b.dir
		require.NoError(t, export.Run())
		out, msg, code := b.try(0, "bucket", "import", "--tenant", "team-a", file)
		require.Zero(t, code, msg)
		require.NotContains(t, msg, "warning")
		t.Logf("import %d:\n%s", round+1, out)
		ask(http.MethodPost, victoria, "/internal/force_merge")
	}
	requireSameCounters(t, reference, b.nodes[0].cfg.Write, start.Add(-1500*time.Millisecond), end)
}

// requireSameCounters compares the counters that have samples around both ends of a range. Releases of Prometheus
// extrapolate the others differently.
func requireSameCounters(t *testing.T, reference, muster string, start, end time.Time) {
	for len(valuesAt(t, reference, "count_over_time(up[2ms])", start.Add(time.Millisecond))) > 0 { // they also differ in a sample at the start
		start = start.Add(3 * time.Millisecond)
	}
	length := end.Sub(start).Truncate(time.Millisecond)
	end = start.Add(length)
	compared := 0
	for name := range valuesAt(t, reference, `count by (__name__) ({__name__=~".+_(total|sum|count)"})`, start) {
		for _, function := range []string{"resets", "increase"} {
			query := fmt.Sprintf("%s(%s[%dms]) and %[2]s offset %[3]dms", function, name, length.Milliseconds())
			want, got := valuesAt(t, reference, query, end), valuesAt(t, muster, query, end)
			require.Len(t, got, len(want), query)
			sizes := valuesAt(t, reference, name+" + 0", end)
			for series, value := range want {
				require.InDelta(t, value, got[series], 1e-10*math.Abs(sizes[series]), "%s: %s", query, series)
			}
			compared += len(want)
		}
	}
	require.Greater(t, compared, 200)
	t.Logf("compared %d results", compared)
}
