// Package demo shows muster on one machine: three nodes as separate processes, a writer for
// each of three tenants, and the console.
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
	d := &demo{cfg: cfg, dir: dir}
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
	fmt.Fprint(cfg.Out, d.introduction())
	console, err := d.newConsole(ctx)
	if err != nil {
		return fmt.Errorf("start the console: %w", err)
	}
	work.Go(func() { _ = console.Run(working) }) // the demo continues if the console fails
	return d.wait(ctx)
}

type demo struct {
	cfg   Config
	dir   string
	fleet *fleet.Fleet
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
	_, err = f.Nodes[0].CLI(ctx, "ring", "create", "hard", "--tenants", tenantA+","+tenantB, "--nodes", "n1,n2", "--replication-factor", "2")
	if err == nil {
		err = f.Settle(ctx)
	}
	if err != nil {
		f.Stop()
		return fmt.Errorf("create ring hard: %w", err)
	}
	d.fleet = f
	return nil
}

// writer returns a scraper that scrapes all nodes and writes to node i as the given tenant.
func (d *demo) writer(i int, tenant string) *scraper {
	s := &scraper{url: d.fleet.Nodes[i].WriteURL(), interval: scrapeInterval, log: slog.New(slog.DiscardHandler)}
	if tenant != defaultTenant {
		s.tenant = tenant
	}
	for _, n := range d.fleet.Nodes {
		s.targets = append(s.targets, target{"muster", n.HTTP})
	}
	return s
}

// introduction returns the text that describes the demo cluster and suggests commands.
func (d *demo) introduction() string {
	out := &strings.Builder{}
	fmt.Fprintf(out, "\nThree nodes, each a `muster server` process:\n")
	for _, n := range d.fleet.Nodes {
		fmt.Fprintf(out, "  %s  remote write %s  metrics http://%s/metrics  StoreAPI %s\n", n.Name, n.WriteURL(), n.HTTP, n.GRPC)
	}
	fmt.Fprintf(out, "Three writers, each scraping the three nodes every %v:\n", scrapeInterval)
	for i, tenant := range tenants {
		fmt.Fprintf(out, "  %-14s  writes to %s\n", tenant, d.fleet.Nodes[i].Name)
	}
	fmt.Fprintf(out, "Rings: default on all nodes with 3 replicas; hard for %s and %s on n1 and n2 with 2 replicas.\n", tenantA, tenantB)
	fmt.Fprintf(out, "Try in another terminal:\n")
	for _, line := range []string{
		"cluster status", "ring show hard", "tenant list", "query --all-tenants 'count(up) by (tenant_id)'", "query -t " + tenantA + " up",
	} {
		fmt.Fprintf(out, "  %s --data-dir %s %s\n", d.cfg.Binary, d.fleet.Nodes[0].Dir, line)
	}
	fmt.Fprintf(out, "Kill a node; the cluster keeps working: kill -9 %d\n", d.fleet.Nodes[2].PID())
	fmt.Fprintf(out, "Blocks are uploaded to %s. The logs are in its parent directory. Press Ctrl-C to stop.\n\n", filepath.Join(d.dir, "bucket"))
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
		fmt.Fprintf(d.cfg.Out, "\nstopping ...\n")
		return nil
	case <-deadline:
	}
	problems := d.verify(ctx)
	if len(problems) == 0 {
		fmt.Fprintf(d.cfg.Out, "\nevery node counts 3 series of up for each of %s, and each StoreAPI returns exactly the tenants of its node's rings\n", strings.Join(tenants, ", "))
		return nil
	}
	for _, p := range problems {
		fmt.Fprintf(d.cfg.Out, "check failed: %s\n", p)
	}
	return ErrVerdict
}
