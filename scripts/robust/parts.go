package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/fencing"
	"github.com/muster-metrics/muster/scripts/robust/hosts"
	"github.com/muster-metrics/muster/scripts/robust/large"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/neighbours"
	"github.com/muster-metrics/muster/scripts/robust/packing"
	"github.com/muster-metrics/muster/scripts/robust/paging"
	"github.com/muster-metrics/muster/scripts/robust/partial"
	"github.com/muster-metrics/muster/scripts/robust/rules"
	"github.com/muster-metrics/muster/scripts/robust/scenarios"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
	"github.com/muster-metrics/muster/scripts/upgrade/rollout"
)

func timedChanges(ctx context.Context, o options) error {
	return o.play(ctx, "changes", 3, o.first, func(ctx context.Context, r *testbed.Run) error { return scenarios.TimeChanges(ctx, r, o.changes) })
}

func leaderKills(ctx context.Context, o options) error {
	return o.play(ctx, "leader", 3, o.first, func(ctx context.Context, r *testbed.Run) error { return scenarios.KillLeaders(ctx, r, o.kills) })
}

func writes(ctx context.Context, o options) error {
	return o.play(ctx, "writes", 5, o.first, func(ctx context.Context, r *testbed.Run) error { return scenarios.Writes(ctx, r, o.rounds) })
}

func consistency(ctx context.Context, o options) error {
	var failed []error
	for i := range o.seeds {
		failed = append(failed, o.play(ctx, "consistency", cmp.Or(o.nodes, 3+i%3), o.first+uint64(i), func(ctx context.Context, r *testbed.Run) error {
			return scenarios.Consistency(ctx, r, o.duration, o.consistency)
		}))
	}
	return errors.Join(failed...)
}

// onEachSize runs a scenario once for each cluster size.
func (o options) onEachSize(ctx context.Context, part string, scenario func(context.Context, *testbed.Run) error) error {
	var failed []error
	for _, nodes := range o.sizes() {
		failed = append(failed, o.play(ctx, part, nodes, o.first, scenario))
	}
	return errors.Join(failed...)
}

// limits runs the scenario in which tenants exceed their series limit, and counts the
// accepted series.
func limits(ctx context.Context, o options) error {
	return o.onEachSize(ctx, "limits", func(ctx context.Context, r *testbed.Run) error {
		return scenarios.Limits(ctx, r, scenarios.OverLimit{Tenants: 20, Series: o.limit, PerRequest: 500, Rounds: 3})
	})
}

// explosion runs the scenario in which one metric exceeds series_per_metric.
func explosion(ctx context.Context, o options) error {
	return o.onEachSize(ctx, "explosion", func(ctx context.Context, r *testbed.Run) error {
		return scenarios.Explosion(ctx, r, cmp.Or(o.series, 100_000))
	})
}

// fencingClusters lists the cluster configurations for the fencing tests and the scenarios to run
// on each.
var fencingClusters = []struct {
	nodes, factor int
	scenarios     []fencing.Scenario
}{
	{5, 3, []fencing.Scenario{fencing.Frozen, fencing.CutOff, fencing.Muted, fencing.Deafened, fencing.TwoCoordinators, fencing.Minority, fencing.Restart, fencing.Removed}},
	{3, 3, []fencing.Scenario{fencing.Frozen, fencing.CutOff, fencing.Muted, fencing.Deafened, fencing.TwoCoordinators}},
	{3, 2, []fencing.Scenario{fencing.Silent}},
	{5, 2, []fencing.Scenario{fencing.Silent}},
}

// faultTime prolongs the faults of the fencing scenarios, because a query waits ten seconds for an
// unresponsive node.
const faultTime = 12 * time.Second

// fencingTests starts each cluster in fencingClusters and runs its scenarios sequentially.
func fencingTests(ctx context.Context, o options) error {
	var failed []error
	for i := range max(1, o.seeds/4) { // Run a quarter as many seeds, because the fencing scenarios take four times as long as the consistency check.
		for _, f := range fencingClusters {
			c := fencing.Config{Factor: f.factor, Hold: faultTime}
			part := fmt.Sprintf("fencing RF %d", f.factor)
			failed = append(failed, o.play(ctx, part, f.nodes, o.first+uint64(i), func(ctx context.Context, r *testbed.Run) error {
				if err := c.Start(ctx, r); err != nil {
					return err
				}
				defer r.Stop()
				for _, s := range f.scenarios {
					again := r.Again()
					if err := s.Run(ctx, c, again); err != nil {
						return fmt.Errorf("%s: %w", s.Name, err)
					}
					if err := again.Report(part + ": " + s.Name); err != nil {
						r.Found("%v", err)
					}
				}
				r.Summary = fmt.Sprintf("%d scenarios", len(f.scenarios))
				return nil
			}))
		}
	}
	return errors.Join(failed...)
}

// backlog runs the scenario in which late samples, and then new series, exceed the nodes' memory.
func backlog(ctx context.Context, o options) error {
	c := scenarios.Backlog{Series: cmp.Or(o.series, 100_000), Scrapes: 32, Replacements: 2}
	c.Budget = cmp.Or(o.memory<<20, max(3500*int64(c.Series), 256<<20))
	return o.play(ctx, "backlog", cmp.Or(o.nodes, 3), o.first, func(ctx context.Context, r *testbed.Run) error { return scenarios.RunBacklog(ctx, r, c) })
}

// largeTenant takes one tenant of production size through every maintenance operation.
func largeTenant(ctx context.Context, o options) error {
	c := large.Config{Series: cmp.Or(o.series, large.FullSize), Block: o.block}
	return o.play(ctx, "large", 3, o.first, c.Run)
}

// packDay kills a small node while it packs a day of old blocks.
func packDay(ctx context.Context, o options) error {
	c := packing.Config{Series: cmp.Or(o.series, 100_000), Interval: o.scrape}
	return o.play(ctx, "packing", 1, o.first, c.Run)
}

// noisyNeighbour runs steady tenants beside a tenant that exhausts the memory in several ways.
func noisyNeighbour(ctx context.Context, o options) error {
	return o.onEachSize(ctx, "neighbours", neighbours.Run)
}

// ruleFailover kills, freezes and drains each node while it evaluates rules.
func ruleFailover(ctx context.Context, o options) error {
	return o.play(ctx, "rules", cmp.Or(o.nodes, 3), o.first, rules.Config{Series: cmp.Or(o.series, 100_000)}.Run)
}

// pagingIncidents compares the cluster's notifications with those of a Prometheus during incidents.
func pagingIncidents(ctx context.Context, o options) error {
	c := paging.Config{Series: cmp.Or(o.series, 100_000), Faults: o.faults, Downtime: cmp.Or(o.hold, 7*time.Minute)}
	return o.play(ctx, "paging", 3, o.first, c.Run)
}

// partialFailures breaks links and disks. It runs in a second process, which has a private network.
func partialFailures(ctx context.Context, o options) error {
	faults, err := partial.Select(o.faults)
	if err != nil {
		return err
	}
	if hosts.IsPrivate() {
		return o.onEachSize(ctx, "partial", partial.Config{Series: cmp.Or(o.series, 100_000), Faults: faults, Hold: o.hold}.Run)
	}
	if missing := partial.Missing(ctx); missing != "" {
		fmt.Println("not run: partial needs", missing)
		return nil
	}
	return hosts.Rerun(ctx, "--only", "partial", "--dir", filepath.Join(o.keep, "hosts"))
}

// growth runs the scenario in which one node joins and another is removed under write
// load.
func growth(ctx context.Context, o options) error {
	return o.onEachSize(ctx, "growth", func(ctx context.Context, r *testbed.Run) error {
		return scenarios.RunGrowth(ctx, r, scenarios.Growth{
			Series: cmp.Or(o.series, 100_000), Tenants: 4, PerRequest: 2000,
			Rate: o.rate, Share: o.share, Pace: o.pace, Cores: coresOf(o, r.Nodes),
			Baseline: o.before, Pause: 10 * time.Second, Watch: o.watch,
		})
	})
}

// coresOf returns the CPU quota of each node. The machine's cores are divided among the initial
// nodes, the joining node and the load generator, which gets twice as much as a node.
func coresOf(o options, nodes int) float64 {
	if o.cores >= 0 {
		return o.cores
	}
	if err := fleet.CanLimitCPU(); err != nil {
		say("the nodes share this machine's cores: %v", err)
		return 0
	}
	cores := float64(runtime.NumCPU()) / float64(nodes+1+2)
	say("%.2f cores per node", cores)
	return cores
}

func overload(ctx context.Context, o options) error {
	c := scenarios.Overload{Series: cmp.Or(o.series, 300_000), Cores: o.cores, Each: o.duration}
	if c.Cores < 0 {
		c.Cores = 0.15
	}
	return o.play(ctx, "overload", cmp.Or(o.nodes, 3), o.first, func(ctx context.Context, r *testbed.Run) error { return scenarios.RunOverload(ctx, r, c) })
}

// storm runs the scenario in which one tenant sends as fast as it can while other
// tenants write at a steady rate. Each cluster size runs first with the last release, and then with this build.
func storm(ctx context.Context, o options) error {
	c := scenarios.Storm{
		Budget: 512 << 20, // memory budget per node, small enough that a flood of new series exhausts it in a minute or two
		Steady: 4, Series: 4000, SteadyPerRequest: 100, Rate: 4000,
		Senders: 64, PerRequest: 1000, Each: min(o.duration, 40*time.Second),
		Cores: max(o.cores, 0), // No CPU quota by default: the overloading tenant would use it up and get all tenants throttled.
	}
	release, err := rollout.LastRelease(ctx, ".", o.keep)
	if errors.Is(err, rollout.ErrNoRelease) {
		fmt.Println("not run: storm compares with the last release, but", err)
		return nil
	}
	if err != nil {
		return err
	}
	err = o.onEachSize(ctx, "storm", func(ctx context.Context, r *testbed.Run) error {
		say("the release %s:", release.Name)
		reference := r.Again()
		reference.Binary = release.Binary
		reference.Dir = r.Dir + "-released"
		compared := c
		var err error
		if compared.Reference, err = scenarios.MeasureStorm(ctx, reference, c); err != nil {
			return fmt.Errorf("release %s: %w", release.Name, err)
		}
		say("this build:")
		return scenarios.RunStorm(ctx, r, compared)
	})
	c.Flood, c.Block = true, time.Minute
	return errors.Join(err, o.onEachSize(ctx, "flood", func(ctx context.Context, r *testbed.Run) error { return scenarios.RunStorm(ctx, r, c) }))
}

// minAway is the shortest downtime after which a node is certain to have missed samples.
const minAway = 20 * time.Second

// healScenarioNames returns the valid values of --scenario, separated by commas.
func healScenarioNames() string {
	var names []string
	for _, s := range append(slices.Clone(scenarios.HealScenarios), scenarios.RandomFaults) {
		names = append(names, s.Name)
	}
	return strings.Join(names, ",")
}

// heal makes stores miss samples in various ways, and checks that they are repaired from other
// replicas.
func heal(ctx context.Context, o options) error {
	chosen := func(name string) bool {
		return o.scenario == "" || slices.Contains(strings.Split(o.scenario, ","), name)
	}
	for name := range strings.SplitSeq(o.scenario, ",") {
		if name != "" && !slices.Contains(strings.Split(healScenarioNames(), ","), name) {
			return fmt.Errorf("unknown scenario %q: choose from %s", name, healScenarioNames())
		}
	}
	if o.quick {
		o.away = 30 * time.Second
		o.rate = 5000
		o.seeds = 1
	}
	if o.away < minAway {
		return fmt.Errorf("--away %v is too short: a node must be down for at least %v", o.away, minAway)
	}
	if o.request <= 0 || o.request%load.Names != 0 {
		return fmt.Errorf("--request %d is not a multiple of %d, the number of metric names", o.request, load.Names)
	}
	once := func(s scenarios.HealScenario, nodes int, seed uint64) error {
		dir := ""
		err := o.play(ctx, "heal "+s.Name, nodes, seed, func(ctx context.Context, r *testbed.Run) error {
			dir = r.Dir
			return scenarios.RunHealing(ctx, r, scenarios.Healing{
				Scenario: s, Series: cmp.Or(o.series, 50_000), Tenants: 20, Rate: cmp.Or(o.rate, 20_000), PerRequest: o.request,
				LateEvery: o.late, Budget: 1 << 30, Before: min(o.before, o.away), Away: o.away,
			})
		})
		if err == nil { // Delete the data of a successful run, which takes gigabytes.
			return os.RemoveAll(dir)
		}
		return err
	}
	var failed []error
	for _, nodes := range o.sizes() {
		for _, s := range scenarios.HealScenarios {
			isRepeated := o.quick && o.nodes == 0 && nodes > 3 && s.On(3)
			if chosen(s.Name) && s.On(nodes) && !isRepeated {
				failed = append(failed, once(s, nodes, o.first))
			}
		}
	}
	if chosen(scenarios.RandomFaults.Name) {
		for i := range o.seeds {
			failed = append(failed, once(scenarios.RandomFaults, cmp.Or(o.nodes, 3+i%2*2), o.first+uint64(i)))
		}
	}
	return errors.Join(failed...)
}

// shortHeal runs two heal scenarios with a light load and without bounds on time, so that a busy machine
// passes too.
func shortHeal(ctx context.Context, o options) error {
	o.scenario, o.nodes, o.away, o.before, o.untimed = "killed,power", 3, minAway, 5*time.Second, true
	o.series, o.rate = 10_000, 2000
	return heal(ctx, o)
}
