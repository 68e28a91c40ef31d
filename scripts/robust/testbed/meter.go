package testbed

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// Phase holds the measurements from one phase of a run.
type Phase struct {
	Name         string
	Began, Ended time.Time
	// Writes holds the final responses to requests that were due during the phase. Refused holds
	// the non-2xx responses received during the phase, and Acked counts the samples acknowledged
	// during it.
	Writes, Refused load.Answers
	Acked           int64
	// Used holds the increase of each counter, by node name and counter name.
	Used map[string]map[string]float64
	// Series and SeriesMost are the final and peak number of in-memory series, summed over all
	// nodes.
	Series, SeriesMost int64
	// Memory is the peak memory usage of any node in bytes, excluding file-backed pages.
	Memory int64
}

// Took returns the duration of the phase.
func (p *Phase) Took() time.Duration { return p.Ended.Sub(p.Began) }

// P99 returns the 99th percentile of write latency.
func (p *Phase) P99() time.Duration { return p.Writes.Quantile(0.99).Round(100 * time.Microsecond) }

// CPU is the key in Phase.Used for CPU time in seconds.
const CPU = "CPU"

// headCompactions is the key in Phase.Used for head compactions. Evictions of moved series do not count.
const headCompactions = "head compactions"

// counted lists the metrics that show the cost of moving slots and of repair, and maps
// each to its key in Phase.Used.
var counted = map[string]string{
	`muster_ingest_shares_refused_total{reason="stale"}`:         "stale shares",
	`muster_ingest_shares_refused_total{reason="behind"}`:        "behind shares",
	`muster_ingest_stale_series_total`:                           "stale series",
	`muster_ingest_rerouted_series_total`:                        "rerouted series",
	`muster_ingest_peer_missed_samples_total{outcome="dropped"}`: "missed, dropped",
	`muster_ingest_waits_seconds_count{for="revision"}`:          "waits for a revision",
	`muster_ingest_waits_seconds_sum{for="revision"}`:            "waited for a revision (s)",
	`muster_ingest_waits_seconds_count{for="reroute"}`:           "waits for a newer table",
	`muster_ingest_waits_seconds_sum{for="reroute"}`:             "waited for a newer table (s)",
	`thanos_receive_forward_requests_total{result="error"}`:      "forwards failed",
	`muster_ingest_shares_sent_total`:                            "shares sent",
	`muster_tsdb_late_samples_total`:                             "out of order",
	`muster_repair_samples_total`:                                "fetched from replicas",
	`muster_tsdb_cuts_total`:                                     headCompactions,
}

// Meter measures write latency, throughput and the nodes' resource usage, separately for each phase
// of a scenario.
type Meter struct {
	Phases []Phase
	run    *Run
	load   *load.Load

	looks  sync.Mutex // serializes scrapes of the nodes, so that older counter values never replace newer ones
	mu     sync.Mutex
	nodes  []*fleet.Node
	series map[string]int64 // in-memory series by node
	// now holds the metric counters of each node's current process. The before map holds
	// their totals from the node's earlier processes, so that counts survive restarts.
	now, before  map[string]map[string]float64
	most, memory int64
	scraped      map[string]time.Time // start of each node's last successful scrape
	compactions  Periods
}

// NewMeter returns a meter for the cluster. The load may be nil.
func (r *Run) NewMeter(l *load.Load) *Meter {
	return &Meter{
		run: r, load: l, nodes: slices.Clone(r.Fleet.Nodes), series: map[string]int64{},
		now: map[string]map[string]float64{}, before: map[string]map[string]float64{}, scraped: map[string]time.Time{},
	}
}

// SetNodes replaces the nodes to measure.
func (m *Meter) SetNodes(nodes []*fleet.Node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nodes = slices.Clone(nodes)
	maps.DeleteFunc(m.series, func(name string, _ int64) bool { return !has(nodes, name) })
}

func (m *Meter) all() []*fleet.Node {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.nodes)
}

// Watch polls the nodes' memory usage and metrics until the returned function is called. If balance
// is set, it also directs the writes to the ready nodes, like a load balancer.
func (m *Meter) Watch(ctx context.Context, balance bool) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for n := 0; fleet.Rest(ctx, 250*time.Millisecond) == nil; n++ {
			if balance {
				m.balance(ctx)
			}
			for _, n := range m.all() {
				if used, err := fleet.OwnMemoryOf(n.PID()); err == nil {
					m.mu.Lock()
					m.memory = max(m.memory, used)
					m.mu.Unlock()
				}
			}
			if n%8 == 0 {
				m.Look(ctx)
			}
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// balance directs the load to the ready nodes, if there are any. Each readiness probe has its own
// timeout, because a frozen node never responds.
func (m *Meter) balance(ctx context.Context) {
	var ready []*fleet.Node
	for _, n := range m.all() {
		asked, cancel := context.WithTimeout(ctx, time.Second)
		if _, err := n.Get(asked, "/-/ready"); err == nil {
			ready = append(ready, n)
		}
		cancel()
	}
	if len(ready) > 0 && ctx.Err() == nil {
		m.load.SetTargets(load.TargetsOf(ready))
	}
}

// Look scrapes every node and returns each node's counter totals across restarts. A node that does
// not respond keeps its previous values.
func (m *Meter) Look(ctx context.Context) map[string]map[string]float64 {
	m.looks.Lock()
	defer m.looks.Unlock()
	for _, n := range m.all() {
		began := time.Now()
		counts, series, err := countersOf(ctx, n)
		if err != nil {
			continue
		}
		m.mu.Lock()
		if m.before[n.Name] == nil {
			m.before[n.Name] = map[string]float64{}
		}
		for k, last := range m.now[n.Name] {
			if counts[k] < last { // The counter was reset by a restart.
				m.before[n.Name][k] += last
			}
		}
		if last, ok := m.now[n.Name]; ok && counts[headCompactions] > last[headCompactions] {
			m.compactions = append(m.compactions, Period{Began: m.scraped[n.Name], Ended: time.Now()})
		}
		m.now[n.Name] = counts
		m.scraped[n.Name] = began
		if slices.Contains(m.nodes, n) {
			m.series[n.Name] = series
		}
		m.most = max(m.most, m.seriesNow())
		m.mu.Unlock()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	out := map[string]map[string]float64{}
	for node, counts := range m.now {
		out[node] = maps.Clone(counts)
		for k, v := range m.before[node] {
			out[node][k] += v
		}
	}
	return out
}

// Compactions returns the periods between two scrapes of a node in which it compacted a head.
func (m *Meter) Compactions() Periods {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.compactions)
}

func countersOf(ctx context.Context, n *fleet.Node) (counts map[string]float64, series int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // The node may be frozen.
	defer cancel()
	usage, err := fleet.UsageOf(n.PID())
	if err != nil {
		return nil, 0, err
	}
	counts = map[string]float64{CPU: usage.CPU().Seconds()}
	err = n.Metrics(ctx, func(name string, v float64) {
		if name == "muster_tsdb_head_series" {
			series = int64(v)
		}
		if as, ok := counted[name]; ok {
			counts[as] += v
		}
	})
	return counts, series, err
}

// seriesNow returns the total number of in-memory series as of the last scrape.
func (m *Meter) seriesNow() (n int64) {
	for _, series := range m.series {
		n += series
	}
	return n
}

// Series scrapes the nodes and returns their total number of in-memory series.
func (m *Meter) Series(ctx context.Context) int64 {
	m.Look(ctx)
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.seriesNow()
}

// Phase runs and measures a phase.
func (m *Meter) Phase(ctx context.Context, name string, do func(context.Context) error) error {
	m.run.Say("phase: %s", name)
	if m.run.Profile {
		defer m.profile(ctx, name)()
	}
	p := Phase{Name: name, Began: time.Now(), Used: map[string]map[string]float64{}}
	before := m.Look(ctx)
	m.mu.Lock()
	m.most, m.memory = 0, 0
	m.mu.Unlock()
	if err := do(ctx); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	for node, counts := range m.Look(ctx) {
		for k := range counts {
			counts[k] -= before[node][k]
		}
		p.Used[node] = counts
	}
	p.Ended = time.Now()
	m.mu.Lock()
	p.Series, p.SeriesMost, p.Memory = m.seriesNow(), m.most, m.memory
	m.mu.Unlock()
	m.Phases = append(m.Phases, p)
	if m.load == nil {
		return nil
	}
	m.Assign(m.load.Answers())
	now := m.Phases[len(m.Phases)-1]
	if m.run.Profile {
		m.saveLatencies(now)
	}
	m.run.Say("%s: %.0f samples/s, p50 %v, p99 %v, %d not 2xx", name, float64(now.Acked)/now.Took().Seconds(), now.Writes.Quantile(0.5).Round(100*time.Microsecond), now.P99(), len(now.Refused))
	return nil
}

// Assign attributes write responses to the measured phases. For latency, a write belongs to the
// phase in which it was scheduled. Refusals and acknowledged samples belong to the phase in which
// the response arrived.
func (m *Meter) Assign(answers load.Answers) {
	for i := range m.Phases {
		p := &m.Phases[i]
		in := func(t time.Time) bool { return !t.Before(p.Began) && t.Before(p.Ended) }
		p.Writes = answers.Which(func(a *load.Answer) bool { return a.Final() && in(a.Due) })
		came := answers.Which(func(a *load.Answer) bool { return in(a.Ended) })
		p.Refused, p.Acked = came.Refused(), came.Samples()
	}
}

// Sum merges the measurements of several phases into one. Its duration is the sum of their
// durations, excluding any time between them.
func Sum(name string, phases ...Phase) Phase {
	all := Phase{Name: name, Began: phases[0].Began, Ended: phases[0].Began, Used: map[string]map[string]float64{}}
	for i, p := range phases {
		all.Ended = all.Ended.Add(p.Took())
		all.Acked += p.Acked
		all.Series, all.SeriesMost, all.Memory = p.Series, max(all.SeriesMost, p.SeriesMost), max(all.Memory, p.Memory)
		all.Writes, all.Refused = append(all.Writes, p.Writes...), append(all.Refused, p.Refused...)
		all.Used[fmt.Sprint(i)] = p.Counts()
	}
	return all
}

// Counts returns the increase of each counter, summed over all nodes.
func (p *Phase) Counts() map[string]float64 {
	all := map[string]float64{}
	for _, counts := range p.Used {
		for k, v := range counts {
			all[k] += v
		}
	}
	return all
}

// Print prints a table of phases, followed by each phase's refusals and counters.
func (r *Run) Print(phases ...Phase) error {
	w := tabwriter.NewWriter(r.Out, 0, 4, 2, ' ', 0)
	fmt.Fprintln(w, "phase\tduration\tsamples/s\tp50\tp95\tp99\tmax\tnot 2xx\trepeats\tCPU\tmemory of a node\tseries in memory\tat most")
	for _, p := range phases {
		repeats := 0
		for _, a := range p.Writes {
			repeats += a.Attempt
		}
		ms := func(q float64) time.Duration { return p.Writes.Quantile(q).Round(100 * time.Microsecond) }
		fmt.Fprintf(w, "%s\t%.1fs\t%.0f\t%v\t%v\t%v\t%v\t%d\t%d\t%.1fs\t%d MiB\t%d\t%d\n", p.Name, p.Took().Seconds(), float64(p.Acked)/p.Took().Seconds(),
			ms(0.5), ms(0.95), ms(0.99), ms(1), len(p.Refused), repeats, p.Counts()[CPU], p.Memory>>20, p.Series, p.SeriesMost)
	}
	err := w.Flush()
	for _, p := range phases {
		by := map[string]int{}
		for _, a := range p.Refused {
			by[fmt.Sprintf("%s: %d %s", a.Target, a.Status, a.Says)]++
		}
		kinds := slices.SortedFunc(maps.Keys(by), func(a, b string) int { return cmp.Or(by[b]-by[a], strings.Compare(a, b)) })
		for _, k := range kinds[:min(len(kinds), 10)] {
			fmt.Fprintf(r.Out, "%s: %d x %s\n", p.Name, by[k], k)
		}
		var counts []string
		for k, v := range p.Counts() {
			if v != 0 && k != CPU {
				counts = append(counts, fmt.Sprintf("%s %.4g", k, v))
			}
		}
		slices.Sort(counts)
		fmt.Fprintf(r.Out, "%s: %s\n", p.Name, strings.Join(counts, ", "))
	}
	return err
}
