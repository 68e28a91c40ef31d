// Package demo shows muster on one machine: three nodes as separate processes, a writer for
// each of three tenants, a month of history, a recording rule, and the console.
// It prints how the cluster reacts when the user kills a node and starts it again.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// Config configures a demo.
type Config struct {
	Binary string // path of the muster binary
	// Duration is the time after which the demo verifies the samples and exits. If it is zero, the
	// demo runs until Ctrl-C.
	Duration time.Duration
	Out      io.Writer
	// Keep preserves the data directories and logs when the demo exits.
	Keep bool
	// Restart delivers SIGUSR1, which makes the demo start the nodes that are not running.
	Restart <-chan os.Signal
}

const nodes = 3

// The demo's tenants. Requests for the default tenant carry no tenant header.
const (
	defaultTenant = "default-tenant"
	tenantA       = "tenant-a"
	tenantB       = "tenant-b"
)

var tenants = []string{defaultTenant, tenantA, tenantB}

// scrapeInterval is the scrape interval of the demo's writers.
const scrapeInterval = 5 * time.Second

// ErrVerdict means that samples are missing at the end of the demo.
var ErrVerdict = errors.New("verification of the demo's samples failed")

// Run runs the demo until ctx is canceled or the duration has passed. It stops all processes before
// it returns.
func Run(ctx context.Context, cfg Config) error {
	dir, err := os.MkdirTemp("", "muster-demo")
	if err != nil {
		return err
	}
	defer func() {
		if cfg.Keep {
			fmt.Fprintf(cfg.Out, "data and logs are kept in %s\n", dir)
			return
		}
		_ = os.RemoveAll(dir)
	}()
	d := &demo{cfg: cfg, dir: dir, historyEnd: time.Now().Truncate(historyStep)}
	if err := d.startFleet(ctx); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	defer d.fleet.Stop()
	working, stop := context.WithCancel(ctx)
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	for i, tenant := range tenants {
		s := d.writer(i, tenant)
		work.Go(func() { _ = s.run(working) })
	}
	status, err := d.awaitTolerance(ctx)
	if err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("wait until the cluster tolerates a failure: %w", err)
	}
	if err := d.importHistory(ctx); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("import a month of history: %w", err)
	}
	if err := d.applyRules(ctx); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("start the recording rule: %w", err)
	}
	d.printf("%s", d.introduction(status))
	console, err := d.newConsole(ctx)
	if err != nil {
		return fmt.Errorf("start the console: %w", err)
	}
	work.Go(func() { _ = console.Run(working) }) // the demo continues if the console fails
	work.Go(func() { d.watch(working, status) })
	return d.wait(ctx)
}

type demo struct {
	cfg        Config
	dir        string
	historyEnd time.Time // time of the last imported sample, which precedes the first written sample
	fleet      *fleet.Fleet
	responding *failoverDialer
	printing   sync.Mutex // serializes writes to cfg.Out
}

func (d *demo) startFleet(ctx context.Context) error {
	bucket := filepath.Join(d.dir, "bucket")
	if err := os.Mkdir(bucket, 0o700); err != nil {
		return err
	}
	fmt.Fprintf(d.cfg.Out, "starting three nodes and creating the cluster ...\n")
	f, err := fleet.Start(ctx, fleet.Config{
		Binary: d.cfg.Binary, Dir: d.dir, Nodes: nodes, Factor: 3, Network: "127.0.0", Ports: fleet.UsualPorts,
		Args: []string{
			"--grpc.tls", "off", // the demo reads the StoreAPI without certificates, on loopback
			"--objstore.config", fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", bucket),
			"--tsdb.block-duration", "2h",
		},
	})
	if err != nil {
		return fmt.Errorf("start the cluster: %w", err)
	}
	d.fleet, d.responding = f, &failoverDialer{nodes: f.Nodes}
	return nil
}

// awaitTolerance waits until every node has samples of all tenants and reports that the cluster
// tolerates a failure, and returns that status.
func (d *demo) awaitTolerance(ctx context.Context) (st fleet.Status, err error) {
	err = fleet.AwaitWithin(ctx, 2*time.Minute, 200*time.Millisecond, func(ctx context.Context) (err error) {
		for _, n := range d.fleet.Nodes {
			if st, err = n.Status(ctx); err != nil {
				return err
			}
			if !st.Healthy || st.Tolerance < 1 {
				return fmt.Errorf("%s reports: %s", n.Name, st.Outlook)
			}
			if stored, err := streamedTenants(ctx, n); err != nil || len(stored) < len(tenants) {
				return errors.Join(fmt.Errorf("%s has samples of %d of %d tenants", n.Name, len(stored), len(tenants)), err)
			}
		}
		return nil
	})
	return st, err
}

// writer returns a scraper that scrapes all nodes and writes as the given tenant, at first to node i.
func (d *demo) writer(i int, tenant string) *scraper {
	all := d.fleet.Nodes
	s := &scraper{current: i, interval: scrapeInterval, log: slog.New(slog.DiscardHandler), failedOver: func(from, to int) {
		d.report(fmt.Sprintf("the writer of %s has failed over from %s to %s", tenant, all[from].Name, all[to].Name))
	}}
	if tenant != defaultTenant {
		s.tenant = tenant
	}
	if tenant == tenantA {
		s.generate = currentTemperatures
	}
	for _, n := range all {
		s.targets, s.urls = append(s.targets, target{"muster", n.HTTP}), append(s.urls, n.WriteURL())
	}
	return s
}

// introduction returns the text that describes the demo cluster and suggests commands.
func (d *demo) introduction(st fleet.Status) string {
	out := &strings.Builder{}
	fmt.Fprintf(out, "\nThree nodes, each a `muster server` process with a replica of every sample:\n")
	for _, n := range d.fleet.Nodes {
		fmt.Fprintf(out, "  %s  remote write %s  metrics http://%s/metrics  StoreAPI %s\n", n.Name, n.WriteURL(), n.HTTP, n.GRPC)
	}
	fmt.Fprintf(out, "Three writers, each scraping the three nodes every %v. If its node fails, a writer uses the next:\n", scrapeInterval)
	for i, tenant := range tenants {
		fmt.Fprintf(out, "  %-14s  writes to %s\n", tenant, d.fleet.Nodes[i].Name)
	}
	fmt.Fprintf(out, "The bucket has a month of generated history, which the nodes read: %s of %s.\n", historyMetric, tenantA)
	fmt.Fprintf(out, "The cluster is HEALTHY, with failure tolerance %d. %s\n\n", st.Tolerance, st.Outlook)
	fmt.Fprintf(out, "Try in another terminal:\n")
	for _, line := range []string{
		"cluster status", "tenant list", "rules list", "query --all-tenants 'count(up) by (tenant_id)'", "query -t " + tenantA + " up",
		"query -t " + tenantA + " 'max_over_time(" + historyMetric + "[30d])'",
	} {
		fmt.Fprintf(out, "  %s --data-dir %s %s\n", d.cfg.Binary, d.fleet.Nodes[0].Dir, line)
	}
	victim := d.fleet.Nodes[nodes-1]
	fmt.Fprintf(out, "Then watch here and in the console while a node fails and is repaired:\n")
	fmt.Fprintf(out, "  %-18s  # kills %s; writes and queries continue\n", fmt.Sprintf("kill -9 %d", victim.PID()), victim.Name)
	fmt.Fprintf(out, "  %-18s  # starts it again; within a minute it fetches the samples that it missed\n", restartCommand())
	fmt.Fprintf(out, "A rule on %s records %s for %s. Another node takes it over and runs the missed evaluations,\n", victim.Name, recordedMetric, tenantA)
	fmt.Fprintf(out, "so its graph falls from 3 to 2 without a gap. In the console: Rules and alerts, Show 1 rule, Graph.\n\n")
	fmt.Fprintf(out, "Blocks are uploaded to %s. The logs are in its parent directory. Press Ctrl-C to stop.\n", filepath.Join(d.dir, "bucket"))
	return out.String()
}

// wait blocks until the demo ends. If the duration has passed, it verifies the samples.
func (d *demo) wait(ctx context.Context) error {
	var deadline <-chan time.Time
	if d.cfg.Duration > 0 {
		deadline = time.After(d.cfg.Duration)
	}
	select {
	case <-ctx.Done():
		d.printf("\nstopping ...\n")
		return nil
	case <-deadline:
	}
	problems := d.verify(ctx)
	if len(problems) == 0 {
		d.printf("\nevery node counts 3 series of up for each of %s, and each StoreAPI returns exactly these tenants\n", strings.Join(tenants, ", "))
		return nil
	}
	for _, p := range problems {
		d.printf("check failed: %s\n", p)
	}
	return ErrVerdict
}
