// Robust tests clusters of muster processes under faults. It kills, freezes and partitions nodes
// while clients change and read tenants and write samples, and checks every response. It also
// measures the latency of control state changes, including during leader failover.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/scripts/robust/paging"
	"github.com/muster-metrics/muster/scripts/robust/partial"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

type options struct {
	binary      string
	seeds       int
	first       uint64
	duration    time.Duration
	nodes       int
	kills       int
	rounds      int
	changes     int
	consistency string
	only        string
	keep        string
	scenario    string
	faults      string

	limit   int
	series  int
	memory  int64
	request int
	late    int
	share   float64
	rate    float64
	pace    int
	cores   float64
	block   time.Duration
	scrape  time.Duration
	away    time.Duration
	before  time.Duration
	watch   time.Duration
	hold    time.Duration
	profile bool
	quick   bool
	untimed bool // skips the checks that need an idle machine
}

// parts lists the groups of fault scenarios in execution order. Groups marked as slow run
// only if --only names them.
var parts = []struct {
	name string
	run  func(context.Context, options) error
	slow bool
}{
	{"changes", timedChanges, false},
	{"leader", leaderKills, false},
	{"writes", writes, false},
	{"fencing", fencingTests, false},
	{"limits", limits, false},
	{"consistency", consistency, false},
	{"backlog", backlog, false},
	{"heal-short", shortHeal, false},
	{"growth", growth, true},
	{"overload", overload, true},
	{"storm", storm, true},
	{"explosion", explosion, true},
	{"neighbours", noisyNeighbour, true},
	{"heal", heal, true},
	{"rules", ruleFailover, true},
	{"paging", pagingIncidents, true},
	{"partial", partialFailures, true},
	{"large", largeTenant, true},
	{"packing", packDay, true},
}

func main() {
	var o options
	flag.StringVar(&o.binary, "muster", "build/muster", "path to the muster binary")
	flag.IntVar(&o.seeds, "seeds", 4, "number of consistency checks, on three, four and five nodes in turn")
	flag.Uint64Var(&o.first, "seed", 1, "the first seed")
	flag.DurationVar(&o.duration, "duration", time.Minute, "how long faults are injected for each seed")
	flag.IntVar(&o.nodes, "nodes", 0, "cluster size; 0 tests several sizes in turn")
	flag.IntVar(&o.kills, "kills", 20, "number of leaders to kill")
	flag.IntVar(&o.rounds, "rounds", 20, "writes: number of rounds of killing nodes")
	flag.IntVar(&o.changes, "changes", 300, "number of tenant updates to time")
	flag.StringVar(&o.consistency, "reads", "", "set to local to read with ?consistency=local, which is not linearizable, so the check must fail")
	flag.StringVar(&o.only, "only", "", "parts to run, separated by commas: "+partNames())
	flag.IntVar(&o.limit, "limit", 5000, "limits: the active_series limit of every tenant")
	flag.IntVar(&o.series, "series", 0, "number of series; 0 means 100,000 for backlog, growth, explosion, rules, paging, partial and packing, 300,000 for overload, 50,000 for heal, and a million for large")
	flag.DurationVar(&o.block, "block", 6*time.Minute, "large: block duration, in which each series gets eight samples")
	flag.DurationVar(&o.scrape, "interval", 15*time.Second, "packing: time between two samples of a series in the old blocks")
	flag.Int64Var(&o.memory, "memory", 0, "backlog: each node's memory budget in MiB; 0 means 3,500 bytes per series, at least 256 MiB")
	flag.IntVar(&o.request, "request", 500, "heal: samples per request; larger requests use less CPU, smaller requests yield more latency measurements")
	flag.IntVar(&o.late, "late", 10, "heal: every Nth request carries late samples, which cost much more; 0 disables late samples")
	flag.StringVar(&o.scenario, "scenario", "", "heal: scenarios to run, separated by commas: "+healScenarioNames()+"; random runs --seeds times")
	flag.StringVar(&o.faults, "faults", "", "partial: faults to apply, separated by commas: "+strings.Join(partial.Names(), ",")+"; paging: "+strings.Join(paging.Names(), ","))
	flag.DurationVar(&o.hold, "hold", 0, "partial: prolongs each fault to this duration; paging: how long the load balancer is down, by default 7m")
	flag.DurationVar(&o.away, "away", 10*time.Minute, "heal: how long a node is down; at least 20s")
	flag.BoolVar(&o.quick, "quick", false, "heal: sets --away 30s --rate 5000 --seeds 1, and runs each scenario on its smallest cluster")
	flag.Float64Var(&o.share, "share", 0.5, "growth: write load as a fraction of the maximum throughput")
	flag.Float64Var(&o.rate, "rate", 0, "samples per second; 0 means --share of the maximum throughput for growth and 20,000 for heal")
	flag.IntVar(&o.pace, "pace", 0, "growth: value of move_series_per_second; 0 uses the cluster's default")
	flag.Float64Var(&o.cores, "cores", -1, "CPU quota of each node (needs root); 0 sets no quota; if negative, growth divides the cores evenly, overload sets 0.15 and storm sets no quota")
	flag.DurationVar(&o.before, "before", 2*time.Minute, "growth, heal: duration of the baselines before and after the change")
	flag.DurationVar(&o.watch, "watch", 2*time.Minute, "growth: how long to wait for the number of in-memory series to drop again")
	flag.BoolVar(&o.profile, "profile", false, "growth, large, packing: keep CPU profiles of the nodes in --dir")
	flag.StringVar(&o.keep, "dir", "", "directory for node data, logs and visualizations of non-linearizable histories")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, unix.SIGTERM)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "robust:", err)
		stop()
		os.Exit(1)
	}
}

// memoryDisk is the path of an in-memory file system for the nodes' data. memoryWanted is the free
// space that it needs: the maximum number of bytes that the cluster growth scenario writes.
const (
	memoryDisk   = "/dev/shm"
	memoryWanted = 8 << 30
)

// disk returns the parent directory for the nodes' data, or "" for the default. Nodes with separate
// CPU quotas should not wait for each other's fsync either, so their data is kept in memory if
// there is enough space.
func (o options) disk() string {
	var st unix.Statfs_t
	if o.only != "growth" || o.cores == 0 || unix.Statfs(memoryDisk, &st) != nil || st.Bavail*uint64(st.Bsize) < memoryWanted {
		return ""
	}
	return memoryDisk
}

func partNames() string {
	var names []string
	for _, p := range parts {
		names = append(names, p.name)
	}
	return strings.Join(names, ",")
}

func run(ctx context.Context, o options) error {
	for name := range strings.SplitSeq(o.only, ",") {
		if name != "" && !slices.Contains(strings.Split(partNames(), ","), name) {
			return fmt.Errorf("unknown part %q: choose from %s", name, partNames())
		}
	}
	if o.keep == "" {
		dir, err := os.MkdirTemp(o.disk(), "muster-robust")
		if err != nil {
			return err
		}
		o.keep = dir
	}
	var failed error
	for _, p := range parts {
		if chosen := slices.Contains(strings.Split(o.only, ","), p.name); !chosen && (o.only != "" || p.slow) {
			continue
		}
		if ctx.Err() != nil {
			return errors.Join(failed, ctx.Err())
		}
		if err := p.run(ctx, o); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", p.name, err))
		}
	}
	if failed != nil {
		return fmt.Errorf("%w\nlogs are in %s", failed, o.keep)
	}
	if o.profile {
		say("profiles are in %s", o.keep)
		return nil
	}
	return os.RemoveAll(o.keep)
}

// sizes returns the cluster sizes to test: three and five nodes, unless --nodes is set.
func (o options) sizes() []int {
	if o.nodes != 0 {
		return []int{o.nodes}
	}
	return []int{3, 5}
}

func say(format string, args ...any) { fmt.Fprintf(os.Stderr, "  "+format+"\n", args...) }

// play runs a scenario on a new cluster and prints the result.
func (o options) play(ctx context.Context, part string, nodes int, seed uint64, scenario func(context.Context, *testbed.Run) error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	name := fmt.Sprintf("%s, %d nodes, seed %d", part, nodes, seed)
	say("%s:", name)
	r := &testbed.Run{
		Binary: o.binary, Dir: filepath.Join(o.keep, fmt.Sprintf("%s-%d-%d", strings.ReplaceAll(part, " ", "-"), nodes, seed)),
		Nodes: nodes, Seed: seed, Untimed: o.untimed, Profile: o.profile, Say: say, Out: os.Stdout,
	}
	if err := scenario(ctx, r); err != nil {
		err = fmt.Errorf("%s: %w", name, err)
		say("%v", err) // Print the error now, because the next scenario may take an hour.
		return err
	}
	return r.Report(name)
}
