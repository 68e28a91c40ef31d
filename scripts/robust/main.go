// Robust tests clusters of muster processes under faults. It kills, freezes and partitions
// nodes while clients change and read tenants and write samples, and checks every answer.
// It also measures how long changes take, and how long they wait for a new leader.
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

	limit   int
	series  int
	request int
	late    int
	share   float64
	rate    float64
	pace    int
	cores   float64
	away    time.Duration
	before  time.Duration
	watch   time.Duration
	profile bool
}

// parts of a run, in their order. Slow ones run only if --only names them.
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
	{"growth", growth, true},
	{"storm", storm, true},
	{"heal", heal, true},
}

func main() {
	var o options
	flag.StringVar(&o.binary, "muster", "build/muster", "the binary")
	flag.IntVar(&o.seeds, "seeds", 4, "number of consistency checks, on three, four and five nodes in turn")
	flag.Uint64Var(&o.first, "seed", 1, "the first seed")
	flag.DurationVar(&o.duration, "duration", time.Minute, "duration of the faults of each seed")
	flag.IntVar(&o.nodes, "nodes", 0, "size of the cluster; 0: several sizes in turn")
	flag.IntVar(&o.kills, "kills", 20, "number of leaders to kill")
	flag.IntVar(&o.rounds, "rounds", 20, "writes: number of times that nodes are killed")
	flag.IntVar(&o.changes, "changes", 300, "number of changes of a tenant to time")
	flag.StringVar(&o.consistency, "reads", "", "local: check reads of ?consistency=local, which are not linearizable and must be found")
	flag.StringVar(&o.only, "only", "", "parts to run, separated by commas: "+partNames())
	flag.IntVar(&o.limit, "limit", 5000, "limits: active_series of each tenant")
	flag.IntVar(&o.series, "series", 0, "number of series; 0: 100,000 for growth, 50,000 for heal")
	flag.IntVar(&o.request, "request", 500, "heal: samples in a request; larger ones leave more of the machine, smaller ones give more latencies to judge")
	flag.IntVar(&o.late, "late", 10, "heal: one in so many requests has late samples, which cost much more; 0: none")
	flag.StringVar(&o.scenario, "scenario", "", "heal: scenarios to run, separated by commas: "+healScenarioNames()+"; random runs --seeds times")
	flag.DurationVar(&o.away, "away", 10*time.Minute, "heal: how long a node is away; at least 20s")
	flag.Float64Var(&o.share, "share", 0.7, "growth: part of the highest possible load to write")
	flag.Float64Var(&o.rate, "rate", 0, "samples a second; 0: --share of the highest possible load for growth, 20,000 for heal")
	flag.IntVar(&o.pace, "pace", 0, "growth: move_series_per_second; 0: the cluster's default")
	flag.Float64Var(&o.cores, "cores", -1, "CPU quota of each node, which needs root; 0: nodes share the machine's cores; below 0: growth shares them evenly, storm sets no quota")
	flag.DurationVar(&o.before, "before", 2*time.Minute, "growth, heal: duration of the baseline before the change")
	flag.DurationVar(&o.watch, "watch", 10*time.Minute, "growth: how long the number of series in memory may take to fall back; less if the run would exceed 20 minutes")
	flag.BoolVar(&o.profile, "profile", false, "growth: keep CPU profiles of the nodes in --dir")
	flag.StringVar(&o.keep, "dir", "", "keep data directories, logs and pictures of bad histories there")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "robust:", err)
		stop()
		os.Exit(1)
	}
}

// memoryDisk is a file system in memory, memoryWanted the bytes that a growth writes at
// most.
const (
	memoryDisk   = "/dev/shm"
	memoryWanted = 8 << 30
)

// disk is the directory for the nodes' data; "" for the default. If each node has its own
// CPU quota, it should not wait for the others' fsync either: then the data are kept in
// memory, if there is enough.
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
	return os.RemoveAll(o.keep)
}

// sizes are the clusters to test: three and five nodes, unless --nodes chooses.
func (o options) sizes() []int {
	if o.nodes != 0 {
		return []int{o.nodes}
	}
	return []int{3, 5}
}

func say(format string, args ...any) { fmt.Fprintf(os.Stderr, "  "+format+"\n", args...) }

// play runs a scenario on a cluster of its own and prints what came of it.
func (o options) play(ctx context.Context, part string, nodes int, seed uint64, scenario func(context.Context, *testbed.Run) error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	name := fmt.Sprintf("%s, %d nodes, seed %d", part, nodes, seed)
	say("%s:", name)
	r := &testbed.Run{
		Binary: o.binary, Dir: filepath.Join(o.keep, fmt.Sprintf("%s-%d-%d", strings.ReplaceAll(part, " ", "-"), nodes, seed)),
		Nodes: nodes, Seed: seed, Say: say, Out: os.Stdout,
	}
	if err := scenario(ctx, r); err != nil {
		err = fmt.Errorf("%s: %w", name, err)
		say("%v", err) // the next scenario may take an hour
		return err
	}
	return r.Report(name)
}
