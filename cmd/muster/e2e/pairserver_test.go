//go:build integration

package e2e

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// pairServer is a real Prometheus process in an HA pair. It writes through a proxy that can
// disconnect it.
type pairServer struct {
	t          *testing.T
	name, api  string
	binary     string
	dir        string
	cmd        *exec.Cmd
	cut        atomic.Bool
	unsendable [][2]int64 // time ranges for which this Prometheus sent no samples, because it was killed or starting
}

// freeAddress returns an address with an unused port on the given host.
func freeAddress(t *testing.T, host string) string {
	t.Helper()
	l, err := net.Listen("tcp", host+":0")
	require.NoError(t, err)
	defer l.Close()
	return l.Addr().String()
}

func newPairServer(t *testing.T, binary, name string, to *fleet.Node, targets []string) *pairServer {
	t.Helper()
	p := &pairServer{t: t, name: name, binary: binary, dir: t.TempDir(), api: freeAddress(t, to.Host)}
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: to.Write})
	transport := &http.Transport{}
	node.ErrorLog, node.Transport = log.New(io.Discard, "", 0), transport
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p.cut.Load() {
			panic(http.ErrAbortHandler)
		}
		node.ServeHTTP(w, r)
	}))
	conf := fmt.Sprintf(`
global: {scrape_interval: %s, external_labels: {cluster: eu, __replica__: %s}}
scrape_configs: [{job_name: app, static_configs: [{targets: ["%s"]}]}]
remote_write: [{url: "%s/api/v1/receive", queue_config: {batch_send_deadline: 200ms, max_backoff: 500ms}}]
`, pairInterval, name, strings.Join(targets, `", "`), proxy.URL)
	require.NoError(t, os.WriteFile(filepath.Join(p.dir, "prometheus.yml"), []byte(conf), 0o600))
	t.Cleanup(func() {
		p.end()
		proxy.Close()
		transport.CloseIdleConnections()
		text, _ := os.ReadFile(filepath.Join(p.dir, "log"))
		if t.Failed() {
			t.Logf("log of prometheus %s:\n%s", name, text[max(len(text)-4000, 0):])
		}
	})
	p.start(0)
	return p
}

// start starts Prometheus and waits until it sends samples. It records the time from unsentFrom
// until then as a range in which no samples are expected from this Prometheus.
func (p *pairServer) start(unsentFrom int64) {
	p.t.Helper()
	out, err := os.OpenFile(filepath.Join(p.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(p.t, err)
	defer out.Close()
	p.cmd = exec.Command(p.binary, "--config.file", filepath.Join(p.dir, "prometheus.yml"), "--storage.tsdb.path", filepath.Join(p.dir, "data"), "--web.listen-address", p.api)
	p.cmd.Stdout, p.cmd.Stderr = out, out
	require.NoError(p.t, p.cmd.Start())
	p.awaitSent(time.Now())
	p.unsendable = append(p.unsendable, [2]int64{unsentFrom, time.Now().UnixMilli()})
}

func (p *pairServer) end() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// metric returns the sum of all series of one of Prometheus' own metrics, or 0 if Prometheus does
// not respond.
func (p *pairServer) metric(name string) (sum float64) {
	a, _ := fleet.Ask(p.t.Context(), http.DefaultClient, http.MethodGet, "http://"+p.api+"/metrics", nil, nil)
	for line := range strings.Lines(string(a.Body)) {
		if strings.HasPrefix(line, name+"{") {
			v, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			sum += v
		}
	}
	return sum
}

// awaitSent waits until the cluster has acknowledged a sample that was scraped after the given
// time.
func (p *pairServer) awaitSent(after time.Time) {
	p.t.Helper()
	require.Eventually(p.t, func() bool {
		return p.metric("prometheus_remote_storage_queue_highest_sent_timestamp_seconds") > float64(after.Unix())
	}, testkit.Patience, 200*time.Millisecond, "%s sends", p.name)
}

// kill, freeze and cutOff each inject a fault and return a function that ends it.

func (p *pairServer) kill() (undo func()) {
	sent := time.Now()
	p.awaitSent(sent)
	require.Zero(p.t, p.metric("prometheus_remote_storage_samples_failed_total"))
	p.end()
	return func() { p.start(sent.UnixMilli()) }
}

func (p *pairServer) freeze() (undo func()) {
	require.NoError(p.t, p.cmd.Process.Signal(syscall.SIGSTOP))
	return func() { require.NoError(p.t, p.cmd.Process.Signal(syscall.SIGCONT)) }
}

func (p *pairServer) cutOff() (undo func()) {
	p.cut.Store(true)
	return func() { p.cut.Store(false) }
}
