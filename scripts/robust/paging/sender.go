package paging

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	scrapeInterval = 5 * time.Second
	workers        = 100
)

// prometheusConfig sends only scraped series, so that the cluster's results are its own.
const prometheusConfig = `global: {scrape_interval: %v}
rule_files: [prometheus-rules.yml]
alerting: {alertmanagers: [{static_configs: [{targets: [%q]}]}]}
scrape_configs: [{job_name: app, static_configs: [{targets: [%q]}]}]
remote_write:
- url: %s/api/v1/receive
  remote_timeout: 10s
  queue_config: {max_samples_per_send: 100, batch_send_deadline: 1s}
  metadata_config: {send: false}
  write_relabel_configs: [{action: keep, source_labels: [__name__], regex: 'up|broken|work_total'}]
`

// target exports one gauge for each incident, and counters with an irregular rate. All series exist from the start,
// so that their samples are accepted while new series are throttled.
type target struct {
	mu     sync.Mutex
	broken []string
	work   [workers]int
}

func (t *target) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	for _, name := range append(Names(), baseline) {
		value := 0
		if slices.Contains(t.broken, name) {
			value = 1
		}
		fmt.Fprintf(w, "broken{incident=%q} %d\n", name, value)
	}
	for i := range t.work {
		t.work[i] += rand.IntN(1000)
		fmt.Fprintf(w, "work_total{worker=\"%d\"} %d\n", i, t.work[i])
	}
}

// raise makes an incident's alerts true until reset is called.
func (t *target) raise(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.broken = append(t.broken, name)
}

// reset makes all alerts false, and returns the incidents whose alerts were true.
func (t *target) reset() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	names := t.broken
	t.broken = nil
	return names
}

func writeAddresses(nodes []*fleet.Node) (all []string) {
	for _, n := range nodes {
		all = append(all, n.Write)
	}
	return all
}

func (r *run) startPrometheus(ctx context.Context, alertmanager string) error {
	app := httptest.NewServer(&r.target)
	r.atEnd(app.Close)
	// The load balancer names the tenant, because Debian's Prometheus does not send configured headers.
	r.balancer = newProxy(func(header http.Header, _ []byte) { header.Set("THANOS-TENANT", tenant) }, writeAddresses(r.Fleet.Nodes)...)
	r.atEnd(r.balancer.close)
	if _, err := r.WriteFile("prometheus-rules.yml", ruleFile()); err != nil {
		return err
	}
	config, err := r.WriteFile("prometheus.yml", fmt.Sprintf(prometheusConfig, scrapeInterval, alertmanager, app.Listener.Addr(), r.balancer.server.URL))
	if err != nil {
		return err
	}
	// With the default flush deadline, Prometheus drops samples if it reshards while its writes are deferred.
	cmd := exec.CommandContext(ctx, "prometheus", "--storage.remote.flush-deadline=1h",
		"--config.file="+config, "--storage.tsdb.path="+filepath.Join(r.Dir, "prometheus"))
	if r.prometheus, err = r.StartServer(ctx, cmd, "--web.listen-address", "/-/ready"); err != nil {
		return err
	}
	r.atEnd(r.prometheus.Stop)
	return nil
}
