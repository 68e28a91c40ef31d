package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/slowdisk"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	durableNodes   = 3
	durableTenants = 200
	smallRequest   = 100 // samples, one of each of a small tenant's series
	offeredPerSec  = 400 // requests on the slow disks
	slowRound      = 10 * time.Second
	slowCycles     = 2
	servedWithin   = time.Second // a request that takes longer has queued behind others
	changeInterval = 400 * time.Millisecond

	// slowDiskCommand is the first argument with which this program runs a server on a slow disk.
	slowDiskCommand = "on-slow-disk"
)

var durableParts = []string{"one", "many", "slow"}

func runOnSlowDisk(args []string) error {
	cmd := exec.Command(args[0], args[1:]...) //nolint:noctx,gosec // the benchmark passes its own command, and signals stop it
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	disk := slowdisk.Disk{Latency: 7 * time.Millisecond, PerSecond: 300}
	return disk.Run(cmd)
}

// A durableFigure compares the binary with the baseline.
type durableFigure struct {
	name             string
	binary, baseline float64
	result           string
	met              bool
}

// measureDurable checks the cost of durable writes against a baseline that fsyncs only every ten seconds. Both
// have their default settings.
func measureDurable(ctx context.Context, o options) error {
	parts := strings.Split(strings.Replace(o.durable, "all", strings.Join(durableParts, ","), 1), ",")
	if o.baseline == "" || o.times < 2 || slices.ContainsFunc(parts, func(p string) bool { return !slices.Contains(durableParts, p) }) {
		return fmt.Errorf("--durable needs all or some of %s, --times of at least 2, and release 0.9.0 as --baseline", strings.Join(durableParts, ","))
	}
	o.queries = false
	one, many := comparison{options: o, tenants: []string{tenant}}, comparison{options: o}
	one.rounds = 10 * o.times
	many.series, many.perReq, many.inFlight, many.rounds = durableTenants*smallRequest, smallRequest, 64, 20*o.times
	for i := range durableTenants {
		many.tenants = append(many.tenants, fmt.Sprintf("tenant-%03d", i))
	}
	var figures []durableFigure
	for _, part := range parts {
		var more []durableFigure
		var err error
		switch part {
		case "one":
			more, err = one.durableCost(ctx, "one tenant", 1.2)
		case "many":
			more, err = many.durableCost(ctx, "200 tenants", 1.5)
		default:
			more, err = measureSlowDisks(ctx, many.options, many.tenants)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", part, err)
		}
		figures = append(figures, more...)
	}
	return reportDurable(os.Stdout, figures)
}

func reportDurable(out io.Writer, figures []durableFigure) error {
	var missed []error
	w := tabwriter.NewWriter(out, 0, 4, 2, ' ', 0)
	fmt.Fprintln(w, "\nfigure\tbinary\tbaseline\tresult\trequired")
	for _, f := range figures {
		fmt.Fprintf(w, "%s\t%.2f\t%.2f\t%s\n", f.name, f.binary, f.baseline, f.result)
		if !f.met {
			missed = append(missed, fmt.Errorf("%s misses its limit", f.name))
		}
	}
	return errors.Join(append(missed, w.Flush())...)
}

// durableCost compares the CPU time per sample in saturating bursts.
func (c *comparison) durableCost(ctx context.Context, name string, limit float64) ([]durableFigure, error) {
	c.table = io.Discard
	if err := c.run(ctx, durableNodes); err != nil {
		return nil, err
	}
	for side, writes := range c.writes {
		progress("%s, %s: p50 %v, p99 %v", name, []string{"binary", "baseline"}[side], writes.Quantile(0.5), writes.Quantile(0.99))
	}
	return []durableFigure{{
		name: "CPU-µs per sample, " + name + ", saturated", binary: c.costs[0], baseline: c.costs[1],
		result: fmt.Sprintf("%.2f times (%.2f to %.2f)\tat most %v", c.last.ratio, c.last.low, c.last.high, limit), met: c.last.ratio <= limit,
	}}, nil
}

// slowCluster is a cluster on slow disks, with its measurements.
type slowCluster struct {
	*fleet.Fleet
	load    *load.Load
	round   int
	writes  load.Answers
	changes []time.Duration
}

// measureSlowDisks offers a fixed rate of requests to each cluster in turn, and changes a tenant meanwhile.
func measureSlowDisks(ctx context.Context, o options, tenants []string) ([]durableFigure, error) {
	var clusters [2]*slowCluster
	for side, binary := range []string{o.binary, o.baseline} {
		f, err := startOnSlowDisks(ctx, binary, filepath.Join(o.dir, fmt.Sprint("slow", side)))
		if err != nil {
			return nil, fmt.Errorf("start %s: %w", binary, err)
		}
		defer f.Stop()
		l, err := newLoad(load.TargetsOf(f.Nodes), o, tenants...)
		if err != nil {
			return nil, err
		}
		defer l.Close()
		clusters[side] = &slowCluster{Fleet: f, load: l}
		if err := clusters[side].createTenants(ctx); err != nil {
			return nil, fmt.Errorf("create the tenants of %s: %w", binary, err)
		}
	}
	progress("measuring on slow disks")
	for _, side := range slices.Repeat([]int{0, 1, 1, 0}, slowCycles) {
		if err := clusters[side].offer(ctx); err != nil {
			return nil, err
		}
	}
	var served, change [2]float64
	for side, c := range clusters {
		prompt := c.writes.Which(func(a *load.Answer) bool { return a.Acked() && a.Ended.Sub(a.Due) <= servedWithin })
		served[side] = 100 * float64(len(prompt)) / float64(len(c.writes.Which((*load.Answer).Final)))
		change[side] = load.Quantile(c.changes, 0.5).Seconds() * 1000
		progress("slow disks, %s: p50 %v, p99 %v", []string{"binary", "baseline"}[side], c.writes.Quantile(0.5), c.writes.Quantile(0.99))
	}
	const leastServed, mostChange = 95, 2
	return []durableFigure{{
		name: "% of 400 requests per second served, slow disks", binary: served[0], baseline: served[1],
		result: fmt.Sprintf("%.1f %%\tat least %d %%", served[0], leastServed), met: served[0] >= leastServed,
	}, {
		name: "median ms of a change through Raft meanwhile", binary: change[0], baseline: change[1],
		result: fmt.Sprintf("%.2f times\tat most %d", change[0]/change[1], mostChange), met: change[0] <= mostChange*change[1],
	}}, nil
}

func startOnSlowDisks(ctx context.Context, binary, dir string) (*fleet.Fleet, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return fleet.Start(ctx, fleet.Config{
		Binary: binary, Dir: dir, Nodes: durableNodes, Factor: durableNodes, Args: []string{"--grpc.tls", "off"},
		Ports: fleet.UsualPorts, Enter: func(string) []string { return []string{self, slowDiskCommand} },
	})
}

// createTenants writes until every node has opened all tenants.
func (c *slowCluster) createTenants(ctx context.Context) error {
	c.round = 3
	c.load.Closed(ctx, c.load.Rounds(0, c.round, c.load.Now))
	c.load.Take()
	return fleet.AwaitWithin(ctx, 2*time.Minute, time.Second, func(ctx context.Context) error {
		open, err := metricOfEach(ctx, c.Fleet, "muster_tsdb_open_tenants")
		if err == nil && slices.Min(open) < durableTenants {
			err = fmt.Errorf("the nodes have opened %v tenants", open)
		}
		return err
	})
}

// offer runs one round.
func (c *slowCluster) offer(ctx context.Context) error {
	stop := c.load.Open(ctx, offeredPerSec*smallRequest, c.round)
	defer stop()
	for end := time.Now().Add(slowRound); time.Now().Before(end); {
		if err := fleet.Rest(ctx, changeInterval); err != nil {
			return err
		}
		began := time.Now()
		spec := map[string]any{"limits": map[string]int{"active_series": 1000 + len(c.changes)}}
		if err := c.Nodes[len(c.changes)%len(c.Nodes)].AdminPut(ctx, "/api/v1/tenants/changed", spec); err != nil {
			return fmt.Errorf("change a tenant: %w", err)
		}
		c.changes = append(c.changes, time.Since(began))
	}
	c.round = stop()
	c.writes = append(c.writes, c.load.Take()...)
	return nil
}
