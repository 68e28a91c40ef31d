//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/api"
	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// startProgram runs a program in a directory until the test ends, and logs its output after a failure.
func startProgram(t *testing.T, dir, name string, args ...string) *exec.Cmd {
	var log strings.Builder
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Stderr = dir, &log
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("%s %v:\n%s", name, args, log.String())
		}
	})
	return cmd
}

// oldPrometheus is a real Prometheus that scrapes a shop every second.
type oldPrometheus struct {
	*move
	home, address, config string
	cmd                   *exec.Cmd
}

// startPrometheus starts a Prometheus with the given global and remote_write sections.
func (m *move) startPrometheus(global, remoteWrite string) *oldPrometheus {
	return m.startScraping(fmt.Sprintf("{targets: [%q]}", m.shop), global, remoteWrite)
}

// startScraping is like startPrometheus, with the given items of static_configs.
func (m *move) startScraping(targets, global, remoteWrite string) *oldPrometheus {
	p := &oldPrometheus{move: m, home: m.t.TempDir(), address: m.newAddress()}
	p.config = fmt.Sprintf("scrape_configs: [{job_name: shop, scrape_interval: 1s, static_configs: [%s]}]\n%s\n", targets, global)
	p.writeConfig(remoteWrite)
	p.cmd = startProgram(m.t, p.home, "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.enable-admin-api", "--web.listen-address="+p.address)
	return p
}

func (p *oldPrometheus) writeConfig(remoteWrite string) {
	require.NoError(p.t, os.WriteFile(filepath.Join(p.home, "prometheus.yml"), []byte(p.config+remoteWrite), 0o600))
}

func (p *oldPrometheus) reload(remoteWrite string) {
	p.writeConfig(remoteWrite)
	require.NoError(p.t, p.cmd.Process.Signal(syscall.SIGHUP))
}

// evaluate runs an instant query on the server at an address.
func (m *move) evaluate(address, expr string, at time.Time) (model.Value, error) {
	base := url.URL{Scheme: "http", Host: address}
	client, err := api.NewClient(api.Config{Address: base.String(), Client: m.client})
	require.NoError(m.t, err)
	value, _, _, err := promapi.NewAPI(client).Query(m.t.Context(), expr, at)
	return value, err
}

// number returns the result of a query that has one series.
func (m *move) number(address, expr string, at time.Time) (float64, error) {
	value, err := m.evaluate(address, expr, at)
	vector, _ := value.(model.Vector)
	if err != nil {
		return 0, err
	}
	if len(vector) != 1 {
		return 0, fmt.Errorf("%s at %s is %v", expr, address, value)
	}
	return float64(vector[0].Value), nil
}

// awaitScrapes waits until each server has four scrapes that are later than the call, and returns the time.
func (m *move) awaitScrapes(addresses ...string) time.Time {
	since := time.Now()
	for _, address := range addresses {
		require.Eventually(m.t, func() bool {
			now := time.Now()
			scrapes, _ := m.number(address, fmt.Sprintf("max(count_over_time(orders_total[%dms]))", now.Sub(since).Milliseconds()), now)
			return scrapes >= 4
		}, 2*testkit.Patience, 500*time.Millisecond, "%s has new samples", address)
	}
	return time.Now()
}

func (m *move) serveShop(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	fmt.Fprintf(w, "stock{item=\"a\"} 3\nstock{item=\"b\"} 7\norders_total %d\n", 1000+m.orders.Load())
}
