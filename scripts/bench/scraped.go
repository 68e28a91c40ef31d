package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	// defaultTenant is the tenant of muster and Thanos for a sender that names none.
	defaultTenant = "default-tenant"
	// scrapedWarmUp is the time for creating the series, which is not measured.
	scrapedWarmUp = 2 * time.Minute
	// sendDelay is the time that Prometheus gets to send the last measured samples.
	sendDelay = 30 * time.Second
)

// scrapedBench measures clusters far below saturation. They run at the same time, and one real
// Prometheus sends the same samples to all of them.
type scrapedBench struct {
	options
	servers []*server
	costs   []scrapedCost // by server
	sender  peer
	rate    float64   // samples per second
	started time.Time // precedes the first sample
	end     time.Time // of the measurement
}

// scrapedCost is the sum over all processes of a server.
type scrapedCost struct {
	name    string
	cores   float64
	anon    int64 // mean anonymous RSS
	file    int64 // mean file RSS
	disk    int64 // at the end
	samples int64 // counted by queries, including the warm-up
}

func measureScraped(ctx context.Context, o options, nodes int) error {
	if o.nodeExporter == "" {
		return errors.New("prometheus-node-exporter is not on the PATH: install it, or name the binary with --node-exporter")
	}
	f, err := startMuster(ctx, o, nodes)
	if err != nil {
		return err
	}
	defer f.Stop()
	s := musterOf(f)
	s.tenant = defaultTenant
	s.dir = filepath.Dir(s.dir) // all nodes
	b := &scrapedBench{options: o, servers: []*server{s}}
	defer b.sender.stop()

	// A cluster is written to in the callback of its start, so each callback starts the next cluster.
	run := func(*server) error { return b.send(ctx) }
	for _, start := range o.peerClusters() {
		p := &peer{server: server{tenant: defaultTenant}}
		defer p.stop()
		b.servers = append(b.servers, &p.server)
		next := run
		run = func(*server) error { return start(p, ctx, o, next) }
	}
	if err := run(s); err != nil {
		return err
	}
	scraped, err := b.countAll(ctx)
	return errors.Join(err, reportScraped(os.Stdout, b.costs, b.rate, scraped))
}

// send starts the exporter and Prometheus, and measures the servers.
func (b *scrapedBench) send(ctx context.Context) error {
	var e exporter
	defer e.stop()
	if err := e.startExporter(ctx, b.nodeExporter); err != nil {
		return err
	}
	page, err := e.metrics(ctx)
	if err != nil {
		return err
	}
	each := seriesPerTarget(page)
	targets := max(1, (b.series+each/2)/each)
	b.rate = float64(targets*each) * 1000 / step
	fmt.Printf("\n%d targets of %d series, %.0f samples per second, for %v after %v of warm-up\n", targets, each, b.rate, b.scraped, scrapedWarmUp)

	front := httptest.NewServer(&e)
	defer front.Close()
	b.started = time.Now()
	config := senderConfig(front.Listener.Addr().String(), targets, b.servers)
	if err := b.sender.startPrometheusWith(ctx, b.options, config); err != nil {
		return err
	}
	if err := fleet.Rest(ctx, scrapedWarmUp); err != nil {
		return err
	}
	if err := b.measure(ctx); err != nil {
		return err
	}
	return fleet.Rest(ctx, sendDelay)
}

func (b *scrapedBench) measure(ctx context.Context) error {
	const readings = 60
	began := time.Now()
	before := make([]time.Duration, len(b.servers))
	for i, s := range b.servers {
		before[i] = s.usage().CPU()
		b.costs = append(b.costs, scrapedCost{name: s.name})
	}
	for range readings {
		if err := fleet.Rest(ctx, b.scraped/readings); err != nil {
			return err
		}
		for i, s := range b.servers {
			anon := s.anonymousRSS()
			b.costs[i].anon += anon / readings
			b.costs[i].file += (s.usage().RSS - anon) / readings
		}
	}
	b.end = time.Now()
	for i, s := range b.servers {
		b.costs[i].cores = (s.usage().CPU() - before[i]).Seconds() / b.end.Sub(began).Seconds()
		disk, err := diskUsage(s.dir)
		if err != nil {
			return err
		}
		b.costs[i].disk = disk
	}
	return nil
}

// diskUsage returns the bytes that are allocated to the files under a directory that is in use.
func diskUsage(dir string) (int64, error) {
	var total int64
	err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) && path != dir {
			return nil
		}
		if err != nil {
			return err
		}
		if stat, ok := info.Sys().(*syscall.Stat_t); ok {
			total += stat.Blocks * 512
		}
		return nil
	})
	return total, err
}

// countAll counts the samples of each server, and returns the sender's own count.
func (b *scrapedBench) countAll(ctx context.Context) (int64, error) {
	var body bytes.Buffer
	if _, err := b.sender.get(ctx, "/api/v1/label/__name__/values", &body); err != nil {
		return 0, err
	}
	var names struct{ Data []string }
	if err := json.Unmarshal(body.Bytes(), &names); err != nil {
		return 0, err
	}
	scraped, failed := b.count(ctx, &b.sender.server, names.Data)
	for i, s := range b.servers {
		n, err := b.count(ctx, s, names.Data)
		b.costs[i].samples = n
		failed = errors.Join(failed, err)
	}
	return scraped, failed
}

// count returns the number of samples up to the end of the measurement.
func (b *scrapedBench) count(ctx context.Context, s *server, names []string) (int64, error) {
	var total int64
	for _, name := range names {
		n, err := s.sum(ctx, url.Values{
			"query": {fmt.Sprintf("sum(count_over_time(%s[%ds]))", name, b.end.Unix()-b.started.Unix()+1)},
			"time":  {strconv.FormatInt(b.end.Unix(), 10)},
		})
		if err != nil {
			return 0, fmt.Errorf("%s: count %s: %w", s.name, name, err)
		}
		total += n
	}
	return total, nil
}

// reportScraped prints the costs. It returns an error unless each server has all samples, because its
// figures would then describe another load.
func reportScraped(to io.Writer, costs []scrapedCost, rate float64, scraped int64) (failed error) {
	if scraped == 0 {
		failed = errors.New("the sender has no samples")
	}
	w := tabwriter.NewWriter(to, 0, 4, 2, ' ', 0)
	fmt.Fprintln(w, "server, nodes\tcores\tCPU-s per M samples\tanonymous RSS\tfile RSS\tdisk\tcounted back")
	for _, c := range costs {
		fmt.Fprintf(w, "%s\t%.3f\t%.1f\t%d MiB\t%d MiB\t%d MiB\t%d\n", c.name, c.cores, c.cores/rate*1e6, c.anon>>20, c.file>>20, c.disk>>20, c.samples)
		if c.samples != scraped {
			failed = errors.Join(failed, fmt.Errorf("%s: Prometheus has %d samples, but queries count %d", c.name, scraped, c.samples))
		}
	}
	return errors.Join(failed, w.Flush())
}
