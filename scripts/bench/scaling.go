package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// The load `small` has smallTenants tenants. Each request has one sample of every series of one
// tenant.
const (
	smallTenants = 400
	smallSeries  = 500
)

// scalingRun is the result of one run of one cluster.
type scalingRun struct {
	cpu       float64 // CPU-seconds per million acknowledged samples
	memoryMiB float64
	storing   int // number of nodes that have series
	// queried is the number of nodes whose storage was read for one tenant's queries, or 0 if the
	// binary does not count reads.
	queried int
}

// scalingCluster is one binary on one number of nodes, with the results of its runs.
type scalingCluster struct {
	name, binary string
	nodes        int
	runs         []scalingRun
}

// measureScaling measures each load on each cluster size, also with the baseline binary. The
// clusters run in turn, several times, so that a change in the machine's speed affects all of them.
func measureScaling(ctx context.Context, o options) error {
	loads, err := loadNames("--scaling", o.scaling)
	if err != nil {
		return err
	}
	if o.times < 1 || o.rounds < 1 {
		return fmt.Errorf("--times %d and --rounds %d must both be at least 1", o.times, o.rounds)
	}
	for _, name := range loads {
		o, tenants := o.scalingLoad(name)
		fmt.Printf("\n%s: %d × %d series, %d labels, %d samples per request, %d requests in flight, %d rounds, replication factor %d; medians of %d runs\n",
			name, len(tenants), o.series/len(tenants), o.labels, o.perReq, o.inFlight, o.rounds, o.factor, o.times)
		var clusters []*scalingCluster
		for _, nodes := range o.nodes {
			clusters = append(clusters, &scalingCluster{name: "muster", binary: o.binary, nodes: nodes})
			if o.baseline != "" {
				clusters = append(clusters, &scalingCluster{name: "baseline", binary: o.baseline, nodes: nodes})
			}
		}
		for range o.times {
			for _, c := range clusters {
				r, err := c.run(ctx, o, tenants)
				if err != nil {
					return fmt.Errorf("%s load, %s on %d nodes: %w", name, c.name, c.nodes, err)
				}
				progress("%s, %d: %.2f CPU-s per M samples, %.0f MiB", c.name, c.nodes, r.cpu, r.memoryMiB)
				c.runs = append(c.runs, r)
			}
		}
		if err := printScaling(os.Stdout, clusters); err != nil {
			return err
		}
	}
	return nil
}

// loadNames returns the loads that a flag's value lists.
func loadNames(flag, list string) ([]string, error) {
	loads := strings.Split(list, ",")
	if i := slices.IndexFunc(loads, func(name string) bool { return name != "large" && name != "small" }); i >= 0 {
		return nil, fmt.Errorf("%s: unknown load %q; use large or small", flag, loads[i])
	}
	return loads, nil
}

// scalingLoad returns the options and the tenant IDs of the load `large` or `small`.
func (o options) scalingLoad(name string) (_ options, tenants []string) {
	if name == "large" {
		return o, []string{tenant}
	}
	for i := range smallTenants {
		tenants = append(tenants, fmt.Sprintf("tenant-%03d", i))
	}
	o.series, o.perReq = smallTenants*smallSeries, smallSeries
	return o, tenants
}

// run starts the cluster with empty data directories, measures the load, and checks the samples.
func (c *scalingCluster) run(ctx context.Context, o options, tenants []string) (r scalingRun, err error) {
	if o.dir, err = os.MkdirTemp(o.dir, c.name); err != nil {
		return r, err
	}
	if !o.keep {
		defer os.RemoveAll(o.dir)
	}
	o.binary = c.binary
	f, err := startMuster(ctx, o, c.nodes)
	if err != nil {
		return r, err
	}
	defer f.Stop()
	l, err := newLoad(load.TargetsOf(f.Nodes), o, tenants...)
	if err != nil {
		return r, err
	}
	defer l.Close()
	start := time.Now().UnixMilli() - int64(o.rounds+4)*step
	written, err := measureMuster(ctx, f, l, o, start)
	if err != nil {
		return r, err
	}
	r.cpu, r.memoryMiB = written.cpu, float64(written.rss>>20)
	series, err := metricOfEach(ctx, f, "muster_tsdb_head_series")
	if err != nil {
		return r, err
	}
	r.storing = countGrown(make([]float64, len(series)), series)
	if err := checkSamples(ctx, f, o, tenants, start); err != nil {
		return r, err
	}
	r.queried, err = countQueried(ctx, f, tenants[0])
	return r, err
}

// checkSamples checks that queries return every sample that was sent. It covers each tenant and each
// metric name at least once, but not every combination, which would take longer than the writes.
func checkSamples(ctx context.Context, f *fleet.Fleet, o options, tenants []string, start int64) error {
	series := o.series / len(tenants)
	for i := range max(len(tenants), load.Names) {
		id, name, now := tenants[i%len(tenants)], i%load.Names, time.Now()
		query := fmt.Sprintf("sum(count_over_time(%s[%dms]))", load.Name(name), now.UnixMilli()-start+step)
		got, err := f.Nodes[i%len(f.Nodes)].Sum(ctx, id, query, now)
		if err != nil {
			return fmt.Errorf("tenant %s: %s: %w", id, query, err)
		}
		if want := int64((series - name + load.Names - 1) / load.Names * (o.rounds + 2)); got != want {
			return fmt.Errorf("tenant %s: %s is %d, want %d", id, query, got, want)
		}
	}
	return nil
}

// countQueried sends a tenant's query to every node, and returns the number of nodes whose storage
// was read for any of these queries.
func countQueried(ctx context.Context, f *fleet.Fleet, id string) (int, error) {
	const metric = "muster_tsdb_reads_total"
	before, err := metricOfEach(ctx, f, metric)
	if err != nil {
		return 0, err
	}
	for _, n := range f.Nodes {
		if _, err := n.Sum(ctx, id, "count("+load.Name(0)+")", time.Now()); err != nil {
			return 0, fmt.Errorf("query tenant %s on %s: %w", id, n.Name, err)
		}
	}
	after, err := metricOfEach(ctx, f, metric)
	return countGrown(before, after), err
}

// metricOfEach returns each node's value of a metric without labels, or 0 if the node lacks it.
func metricOfEach(ctx context.Context, f *fleet.Fleet, metric string) ([]float64, error) {
	values := make([]float64, len(f.Nodes))
	for i, n := range f.Nodes {
		if err := n.Metrics(ctx, func(name string, value float64) {
			if name == metric {
				values[i] = value
			}
		}); err != nil {
			return nil, err
		}
	}
	return values, nil
}

// countGrown returns the number of values that are larger than they were before.
func countGrown(before, after []float64) (n int) {
	for i := range after {
		if after[i] > before[i] {
			n++
		}
	}
	return n
}

// summary returns the median CPU time and memory of the cluster's runs, the largest numbers of
// nodes, and the range of the CPU times.
func (c *scalingCluster) summary() (s scalingRun, cpuRange string) {
	var cpu, memory []float64
	for _, r := range c.runs {
		cpu, memory = append(cpu, r.cpu), append(memory, r.memoryMiB)
		s.storing, s.queried = max(s.storing, r.storing), max(s.queried, r.queried)
	}
	s.cpu, s.memoryMiB = medianOf(cpu), medianOf(memory)
	return s, fmt.Sprintf("%.2f-%.2f", slices.Min(cpu), slices.Max(cpu))
}

func medianOf(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// printScaling prints each cluster's medians, their ratios to the same binary's first cluster, and
// the ratio of the CPU time to the baseline's on as many nodes.
func printScaling(to io.Writer, clusters []*scalingCluster) error {
	w := tabwriter.NewWriter(to, 0, 4, 2, ' ', 0)
	fmt.Fprintf(w, "server, nodes\tCPU-s per M samples\trange\tagainst %[1]d nodes\tagainst baseline\tRSS all\tagainst %[1]d nodes\tnodes with series\tnodes read by a tenant's query\n", clusters[0].nodes)
	for _, c := range clusters {
		s, cpuRange := c.summary()
		first, _ := clusters[slices.IndexFunc(clusters, func(o *scalingCluster) bool { return o.name == c.name })].summary()
		againstBaseline, queried := "-", "-"
		if i := slices.IndexFunc(clusters, func(o *scalingCluster) bool { return o.name == "baseline" && o.nodes == c.nodes }); i >= 0 && clusters[i] != c {
			baseline, _ := clusters[i].summary()
			againstBaseline = fmt.Sprintf("%+.0f %%", 100*(s.cpu/baseline.cpu-1))
		}
		if s.queried > 0 {
			queried = strconv.Itoa(s.queried)
		}
		fmt.Fprintf(w, "%s, %d\t%.2f\t%s\t%.2f×\t%s\t%.0f MiB\t%.2f×\t%d\t%s\n",
			c.name, c.nodes, s.cpu, cpuRange, s.cpu/first.cpu, againstBaseline, s.memoryMiB, s.memoryMiB/first.memoryMiB, s.storing, queried)
	}
	return w.Flush()
}
