package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// burstPause follows each burst, so that the work that outlasts a response, such as the third
// replica's write, does not compete with the next burst.
const burstPause = 50 * time.Millisecond

// comparison is a pair of clusters that run at the same time and hold the same samples. Index 0 is
// the binary under test, and index 1 the baseline.
type comparison struct {
	options
	tenants  []string
	start    int64 // timestamp of the first samples
	clusters [2]*fleet.Fleet
	loads    [2]*load.Load
	writes   [2]load.Answers // responses to the measured writes
	table    io.Writer
	last     estimate   // of the newest row
	costs    [2]float64 // of the newest row
}

// measureBursts compares the binary with the baseline, for each load and cluster size. Without a
// baseline it compares the binary with itself, which shows the error of the method.
func measureBursts(ctx context.Context, o options) error {
	loads, err := loadNames("--bursts", o.bursts)
	if err != nil {
		return err
	}
	if o.times < 2 || o.rounds < 1 {
		return fmt.Errorf("--times is %d and --rounds is %d, but a confidence interval needs at least 2 and 1", o.times, o.rounds)
	}
	o.baseline = cmp.Or(o.baseline, o.binary)
	for _, name := range loads {
		o, tenants := o.scalingLoad(name)
		for _, nodes := range o.nodes {
			fmt.Printf("\n%s on %d nodes: %d × %d series, %d labels, %d samples per request, replication factor %d; %d cycles of four bursts\n%s against %s\n",
				name, nodes, len(tenants), o.series/len(tenants), o.labels, o.perReq, min(o.factor, nodes), o.times, o.binary, o.baseline)
			w := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)
			c := comparison{options: o, tenants: tenants, table: w}
			if err := errors.Join(c.run(ctx, nodes), w.Flush()); err != nil {
				return fmt.Errorf("%s load on %d nodes: %w", name, nodes, err)
			}
		}
	}
	return nil
}

// run starts both clusters, and measures the queries and then the writes.
func (c *comparison) run(ctx context.Context, nodes int) (err error) {
	burstRounds := max(1, c.rounds/(2*c.times))
	c.rounds = readRounds + 2*c.times*burstRounds
	c.start = time.Now().UnixMilli() - int64(c.rounds+2)*step
	for side, binary := range []string{c.binary, c.baseline} {
		o := c.options
		o.binary = binary
		if o.dir, err = os.MkdirTemp(c.dir, "cluster"); err != nil {
			return err
		}
		if !o.keep {
			defer os.RemoveAll(o.dir)
		}
		if c.clusters[side], err = startMuster(ctx, o, nodes); err != nil {
			return fmt.Errorf("start %s: %w", binary, err)
		}
		defer c.clusters[side].Stop()
		if c.loads[side], err = newLoad(load.TargetsOf(c.clusters[side].Nodes), o, c.tenants...); err != nil {
			return err
		}
		defer c.loads[side].Close()
	}
	if c.baselineShards != "" {
		if _, err := c.clusters[1].Nodes[0].CLI(ctx, "settings", "set", "tenant_defaults.shards="+c.baselineShards); err != nil {
			return err
		}
	}
	if err := c.fill(ctx); err != nil {
		return err
	}
	for i := range c.deletions {
		if _, err := c.clusters[0].Nodes[0].CLI(ctx, "series", "delete", "--tenant", c.tenants[0], fmt.Sprintf(`{pod=~"gone-%d-.*"}`, i)); err != nil {
			return err
		}
	}
	fmt.Fprintf(c.table, "work\tCPU time\tbaseline\tchange\t%.0f %% confidence interval\n", 100*confidence)
	queries := reads[1:]
	if !c.queries {
		queries = nil
	}
	for _, q := range queries {
		if err := c.compareQuery(ctx, q); err != nil {
			return fmt.Errorf("%s: %w", q.name, err)
		}
	}
	if err := c.compareWrites(ctx, burstRounds); err != nil {
		return err
	}
	if err := c.compareNodes(ctx); err != nil {
		return err
	}
	o := c.options
	o.rounds -= 2 // checkSamples adds the two rounds that measureLoad does not measure
	return errors.Join(checkSamples(ctx, c.clusters[0], o, c.tenants, c.start), checkSamples(ctx, c.clusters[1], o, c.tenants, c.start))
}

// fill writes readRounds samples of each series to both clusters at once, and waits until their
// shards have grown. It then runs each tenant's first query, which costs more than later queries.
func (c *comparison) fill(ctx context.Context) error {
	o := c.options
	o.rounds = 1 // measureMuster sends two more
	work, ctx := errgroup.WithContext(ctx)
	for side, f := range c.clusters {
		work.Go(func() error {
			_, err := measureMuster(ctx, f, c.loads[side], o, c.start)
			if err == nil {
				err = c.write(ctx, side, 3, readRounds)
				c.loads[side].Take() // retries do not matter before the measurement
			}
			for i := 0; i < len(c.tenants) && err == nil; i++ {
				_, err = c.query(ctx, side, reads[0], i)
			}
			return err
		})
	}
	return work.Wait()
}

// query sends a cluster its i-th query, and returns the length of the response. Consecutive queries
// go to different nodes and tenants.
func (c *comparison) query(ctx context.Context, side int, q read, i int) (int64, error) {
	nodes := c.clusters[side].Nodes
	s := server{url: "http://" + nodes[i%len(nodes)].Write, tenant: c.tenants[i%len(c.tenants)]}
	return s.get(ctx, q.pathAfter(c.start), io.Discard)
}

// compareQuery prints the CPU time per query. A burst has as many queries as take about minTurn.
func (c *comparison) compareQuery(ctx context.Context, q read) error {
	perBurst := 0
	for began := time.Now(); time.Since(began) < minTurn; perBurst++ {
		a, errA := c.query(ctx, 0, q, perBurst)
		b, errB := c.query(ctx, 1, q, perBurst)
		if err := errors.Join(errA, errB); err != nil {
			return err
		}
		if !similarLength(a, b) {
			return fmt.Errorf("%s responded with %d bytes, %s with %d", c.binary, a, c.baseline, b)
		}
	}
	return c.compare(q.name, "ms per query", float64(perBurst)/1e3, func(side, burst int) (err error) {
		for i := 0; i < perBurst && err == nil; i++ {
			_, err = c.query(ctx, side, q, burst*perBurst+i)
		}
		return err
	})
}

// compareWrites prints the CPU time per sample. A burst has the given number of rounds.
func (c *comparison) compareWrites(ctx context.Context, rounds int) error {
	return c.compare("writes", "µs per sample", float64(rounds*c.series)/1e6, func(side, burst int) error {
		first := readRounds + burst*rounds
		if err := c.write(ctx, side, first, first+rounds); err != nil {
			return err
		}
		answers := c.loads[side].Take()
		c.writes[side] = append(c.writes[side], answers...)
		if refused := answers.Refused(); len(refused) > 0 {
			return fmt.Errorf("%s refused a write, so the clusters did different work: %d %.200s",
				[]string{c.binary, c.baseline}[side], refused[0].Status, refused[0].Says)
		}
		return nil
	})
}

// compareNodes prints the clusters' memory, and how evenly their nodes are loaded.
func (c *comparison) compareNodes(ctx context.Context) error {
	memory, balance := "RSS of all nodes, MiB", "series per node, % of the mean"
	for _, f := range c.clusters {
		series, err := metricOfEach(ctx, f, "muster_tsdb_head_series")
		if err != nil {
			return err
		}
		percent := sumOf(series) / float64(100*len(series))
		memory += fmt.Sprintf("\t%d", musterOf(f).usage().RSS>>20)
		balance += fmt.Sprintf("\t%.0f to %.0f", slices.Min(series)/percent, slices.Max(series)/percent)
	}
	_, err := fmt.Fprintf(c.table, "%s\n%s\n", memory, balance)
	return err
}

// write sends a cluster the rounds [from, to), one after another. Overlapping rounds would store a
// random number of samples out of order, which makes one cluster's queries more expensive.
func (c *comparison) write(ctx context.Context, side, from, to int) error {
	l := c.loads[side]
	for round := from; round < to; round++ {
		l.Closed(ctx, l.Rounds(round, round+1, func(int) int64 { return c.start + int64(round)*step }))
	}
	return ctx.Err()
}

// compare runs the bursts and prints a table row. A burst's CPU-seconds divided by perBurst are in
// the given unit.
func (c *comparison) compare(name, unit string, perBurst float64, send func(side, burst int) error) error {
	progress("measuring %s", name)
	seconds, err := alternate(c.times, func(side, burst int) error {
		defer time.Sleep(burstPause)
		return send(side, burst)
	}, func(side int) (time.Duration, error) { return c.clusters[side].CPUTime() })
	if err != nil {
		return err
	}
	units := float64(2*c.times) * perBurst
	c.last = estimateRatio(seconds[0], seconds[1])
	c.costs = [2]float64{sumOf(seconds[0]) / units, sumOf(seconds[1]) / units}
	fmt.Fprintf(c.table, "%s, %s\t%.2f\t%.2f\t%v\n", name, unit, c.costs[0], c.costs[1], c.last)
	return nil
}

// alternate sends bursts to two clusters in cycles of the order ABBA, and returns the CPU-seconds that
// each cluster used in each cycle. That order cancels a steady drift in the machine's speed, and the
// clusters take turns at being A. CPU time is read only between cycles, so that a cluster is also
// charged for the work that it defers until the other cluster's burst.
func alternate(cycles int, send func(side, burst int) error, cpuTime func(side int) (time.Duration, error)) (seconds [2][]float64, _ error) {
	var last [2]time.Duration
	for cycle := 0; ; cycle++ {
		for side := range last {
			now, err := cpuTime(side)
			if err != nil {
				return seconds, err
			}
			if cycle > 0 {
				seconds[side] = append(seconds[side], (now - last[side]).Seconds())
			}
			last[side] = now
		}
		if cycle == cycles {
			return seconds, nil
		}
		a, b := cycle%2, 1-cycle%2
		for turn, side := range []int{a, b, b, a} {
			if err := send(side, 2*cycle+turn/2); err != nil {
				return seconds, err
			}
		}
	}
}

// similarLength reports whether two responses are about equally long. Annotations and the last
// digits of sums may differ, and Thanos adds a label.
func similarLength(a, b int64) bool { return math.Abs(float64(b-a)) <= 1000+0.1*float64(a) }
