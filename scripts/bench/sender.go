package main

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"time"
)

// scrapeSeries is the number of series that Prometheus adds to each scrape, such as up.
const scrapeSeries = 5

// exporter serves the metrics of a real node exporter. It reads them at most once a second, so that
// one exporter can stand for thousands of targets.
type exporter struct {
	peer
	mu   sync.Mutex
	page []byte
	read time.Time
}

func (e *exporter) startExporter(ctx context.Context, binary string) error {
	free, err := freeAddresses(ctx, 1)
	if err != nil {
		return err
	}
	e.url = "http://" + free[0]
	// The log is discarded: at each scrape, it lists the collectors that this machine does not support.
	cmd := exec.CommandContext(ctx, binary, "--web.listen-address="+free[0])
	return e.launch(ctx, cmd, e.url+"/metrics")
}

func (e *exporter) metrics(ctx context.Context) ([]byte, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if time.Since(e.read) < time.Second {
		return e.page, nil
	}
	var page bytes.Buffer
	if _, err := e.get(ctx, "/metrics", &page); err != nil {
		return nil, fmt.Errorf("scrape the node exporter: %w", err)
	}
	e.page = page.Bytes()
	e.read = time.Now()
	return e.page, nil
}

func (e *exporter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	page, err := e.metrics(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	_, _ = bytes.NewReader(page).WriteTo(w)
}

// seriesPerTarget returns the number of series that Prometheus stores for a page of metrics.
func seriesPerTarget(page []byte) int {
	n := scrapeSeries
	for line := range bytes.Lines(page) {
		if line[0] != '#' && line[0] != '\n' {
			n++
		}
	}
	return n
}

// senderConfig returns the configuration of a Prometheus that scrapes one address as many targets, and
// writes to the first node of each server. The queues have the sizes that Prometheus 3 has by default.
func senderConfig(address string, targets int, servers []*server) string {
	var b strings.Builder
	fmt.Fprintf(&b, "global: {scrape_interval: %dms}\n", step)
	b.WriteString("scrape_configs:\n- job_name: node\n  static_configs:\n")
	for i := range targets {
		fmt.Fprintf(&b, "  - {targets: [%q], labels: {instance: 'host-%04d.example.org:9100'}}\n", address, i)
	}
	b.WriteString("remote_write:\n")
	for _, s := range servers {
		fmt.Fprintf(&b, "- url: %s\n", s.targets[0].URL)
		b.WriteString("  queue_config: {max_samples_per_send: 2000, capacity: 10000}\n")
	}
	return b.String()
}
