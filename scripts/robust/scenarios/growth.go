package scenarios

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// Limits that must hold while a node joins or leaves.
const (
	// maxChangeP99 limits the ratio of the p99 write latency during the change to the larger of those before and
	// after it. The aim is reported, but not required.
	maxChangeP99 = 3
	aimChangeP99 = 1.5
	// maxHeadGrowth limits the ratio of in-memory series after one node has joined and another has
	// left to in-memory series before.
	maxHeadGrowth = 1.15
)

// Growth configures a scenario in which one node joins and another leaves while samples are written
// at a fixed rate.
type Growth struct {
	// Series is the total number of series, divided evenly among Tenants. Each request has
	// PerRequest series of one tenant.
	Series, Tenants, PerRequest int
	// Rate is the number of samples written per second. If it is 0, the rate is calibrated so that
	// CPU utilization equals the fraction in the Share field.
	Rate, Share float64
	// Pace is the cluster's move_series_per_second setting. 0 means the default.
	Pace int
	// Baseline is how long the cluster is measured before a node joins, and again after the removal. Pause is
	// the time between the join and the removal.
	Baseline, Pause time.Duration
	// Watch is how long to wait, after the node removal, for the number of head series to drop back
	// to at most maxHeadGrowth times its initial value. That time counts as part of the change.
	Watch time.Duration
	// Cores is the CPU quota of each node. If it is 0, the nodes share the machine's cores.
	Cores float64
}

// growthRun is a growth scenario in progress.
type growthRun struct {
	Growth
	*testbed.Run
	load  *load.Load
	meter *testbed.Meter
	began time.Time
	round int
}

// RunGrowth runs the growth scenario on a cluster with a bucket.
func RunGrowth(ctx context.Context, r *testbed.Run, c Growth) error {
	g := &growthRun{Growth: c, Run: r, began: time.Now()}
	r.Summary = fmt.Sprintf("one node joins, one leaves; %.0f samples/s were written", c.Rate)
	bucket := filepath.Join(r.Dir, "bucket")
	if err := os.MkdirAll(bucket, 0o700); err != nil {
		return err
	}
	err := r.Start(ctx, fleet.Config{Cores: c.Cores, Args: []string{"--objstore.config", fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", bucket)}})
	if err != nil {
		return err
	}
	defer r.Stop()
	if err := r.UseAllSlots(ctx); err != nil { // The limits assume that all nodes have the same load.
		return err
	}
	if c.Pace > 0 {
		if _, err := r.Fleet.Nodes[0].CLI(ctx, "settings", "set", fmt.Sprintf("move_series_per_second=%d", c.Pace)); err != nil {
			return fmt.Errorf("set move_series_per_second: %w", err)
		}
	}
	var tenants []string
	for i := range c.Tenants {
		tenants = append(tenants, fmt.Sprintf("growth-%d", i+1))
	}
	g.load, err = load.New(load.Config{Tenants: tenants, Series: c.Series, Labels: 10, PerRequest: c.PerRequest}, load.TargetsOf(r.Fleet.Nodes))
	if err != nil {
		return err
	}
	defer g.load.Close()
	g.meter = r.NewMeter(g.load)
	defer g.meter.Watch(ctx, true)()
	rate, err := g.calibrate(ctx)
	if err != nil {
		return err
	}
	if err := g.change(ctx, rate); err != nil {
		return err
	}
	if err := r.Fleet.LiftCPULimit(); err != nil { // Counting the stored samples is not part of the measurement, so it may use all CPUs.
		return err
	}
	return r.CountBack(ctx, g.load)
}

// chunkSamples is the number of samples in a chunk of a series. The series start at
// different times, so that they do not all finish a chunk at once, which would delay
// writes by a second.
const chunkSamples = 120

// calibrate creates the series and determines the write rate.
func (g *growthRun) calibrate(ctx context.Context) (rate float64, err error) {
	births, err := g.load.Mixed(g.load.Now(0))
	if err != nil {
		return 0, err
	}
	g.load.Closed(ctx, births)
	g.round = chunkSamples
	if g.Untimed {
		g.round = 2
	}
	g.load.Closed(ctx, g.load.Staggered(0, g.round, g.load.Now))
	if g.Rate > 0 {
		return g.Rate, ctx.Err()
	}
	const firstTry = 50_000.0
	rate = firstTry
	for range 3 { // Iterate, because the CPU cost of a sample depends on the rate.
		used, err := g.busyAt(ctx, rate)
		if err != nil {
			return 0, err
		}
		g.Say("at %.0f samples per second, CPU utilization is %.0f%%", rate, 100*used)
		rate *= g.Share / used
	}
	g.Summary = fmt.Sprintf("one node joins, one leaves; the cluster accepts at most %.0f samples/s, %.0f were written", rate/g.Share, rate)
	return rate, nil
}

// busyAt writes at the given rate and returns the CPU utilization as a fraction.
func (g *growthRun) busyAt(ctx context.Context, rate float64) (float64, error) {
	const settle, watch = 5 * time.Second, 10 * time.Second
	stop := g.load.Open(ctx, rate, g.round)
	defer func() { g.round = stop() }()
	if err := fleet.Rest(ctx, settle); err != nil {
		return 0, err
	}
	busy, all, err1 := g.busy(ctx)
	rested := fleet.Rest(ctx, watch)
	nowBusy, nowAll, err2 := g.busy(ctx)
	return float64(nowBusy-busy) / float64(nowAll-all), errors.Join(err1, rested, err2)
}

// busy returns the cumulative CPU time used and CPU time available.
func (g *growthRun) busy(ctx context.Context) (busy, all time.Duration, err error) {
	if g.Cores == 0 {
		return fleet.Machine()
	}
	for _, counts := range g.meter.Look(ctx) {
		busy += time.Duration(counts[testbed.CPU] * float64(time.Second))
	}
	return busy, time.Duration(float64(time.Since(g.began)) * g.Cores * float64(g.Nodes)), nil
}

// change runs and measures all phases of the scenario: the baseline, a node joining,
// another node leaving, and the recovery.
func (g *growthRun) change(ctx context.Context, rate float64) error {
	pause := func(ctx context.Context) error { return fleet.Rest(ctx, g.Pause) }
	stop := g.load.Open(ctx, rate, g.round)
	defer stop()
	if err := pause(ctx); err != nil { // Let requests that queued up while calibrating the write rate finish.
		return err
	}
	baseline := func(ctx context.Context) error { return fleet.Rest(ctx, g.Baseline) }
	if err := g.meter.Phase(ctx, "before", baseline); err != nil {
		return err
	}
	before := g.meter.Phases[0]
	// minAcknowledged is the fraction of the scheduled samples that must be acknowledged during the
	// baseline phase. Below that, the machine is too slow for the test.
	const minAcknowledged = 0.98
	if due := rate * before.Took().Seconds(); !g.Untimed && float64(before.Acked) < minAcknowledged*due-float64(2*g.PerRequest) {
		return fmt.Errorf("the machine is too slow for this load: %.0f samples per second were due, but %.0f were acknowledged; stop other processes or lower the rate", rate, float64(before.Acked)/before.Took().Seconds())
	}
	leaver, within := g.Fleet.Nodes[0], time.Duration(-1)
	for _, p := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"join", g.join},
		{"joined", pause},
		{"remove", func(ctx context.Context) error { return g.remove(ctx, leaver) }},
		{"evict", func(ctx context.Context) (err error) {
			within, err = g.awaitEvictions(ctx, int64(maxHeadGrowth*float64(before.Series)))
			return err
		}},
		{"after", baseline},
	} {
		if err := g.meter.Phase(ctx, p.name, p.do); err != nil {
			return err
		}
	}
	stop()
	g.meter.Assign(g.load.Answers())
	return g.judge(leaver.Name, within)
}

// awaitEvictions returns how long it takes until the nodes have at most the given number of series in memory, or
// a negative duration if they keep more. It then pauses, so that the last evictions do not raise the next baseline.
func (g *growthRun) awaitEvictions(ctx context.Context, most int64) (time.Duration, error) {
	began := time.Now()
	for g.meter.Series(ctx) > most {
		if time.Since(began) >= g.Watch {
			return -1, nil
		}
		if err := fleet.Rest(ctx, seriesPoll); err != nil {
			return -1, err
		}
	}
	return time.Since(began), fleet.Rest(ctx, g.Pause)
}

// seriesPoll is long, because each scrape uses the nodes' CPUs.
const seriesPoll = 2 * time.Second

// judge prints the measurements and checks them against the limits.
func (g *growthRun) judge(leaver string, within time.Duration) error {
	all := g.meter.Phases
	before, joined, after := all[0], all[2], all[5]
	during := testbed.Sum("change", all[1], all[3], all[4])
	if err := g.Print(append(all, during)...); err != nil {
		return err
	}
	refused := 0
	for _, p := range all {
		refused += len(p.Refused.Which(func(a *load.Answer) bool { return p.Name != "remove" || a.Target != leaver }))
	}
	g.Require(refused == 0, "writes refused by the remaining nodes: %d, at most 0", refused)
	g.Require(joined.Acked > 0, "samples acknowledged after a node had joined: %d", joined.Acked)
	g.Require(joined.Series > before.Series, "series in memory after a node had joined: %d, must exceed the baseline of %d", joined.Series, before.Series)
	ratio := during.P99().Seconds() / max(before.P99(), after.P99()).Seconds()
	g.RequireInTime(ratio <= maxChangeP99, "p99 of writes during the change: %v, %.2f times the larger of %v before and %v after, at most %v (the aim is %v)",
		during.P99(), ratio, before.P99(), after.P99(), maxChangeP99, aimChangeP99)
	reached := "not reached"
	if within >= 0 {
		reached = fmt.Sprintf("reached after %v", within.Round(time.Second))
	}
	g.RequireInTime(within >= 0, "series in memory afterwards: %d, at most %.3f times the baseline of %d: %s", after.Series, maxHeadGrowth, before.Series, reached)
	return nil
}

// join adds a node and returns when its slots have moved.
func (g *growthRun) join(ctx context.Context) error {
	n, err := g.Fleet.Add(ctx, g.Fleet.Nodes[1])
	if err != nil {
		return err
	}
	g.Say("%s has joined", n.Name)
	g.meter.SetNodes(g.Fleet.Nodes)
	return settled(ctx, n)
}

// settled waits until no slots are moving.
func settled(ctx context.Context, n *fleet.Node) error {
	return fleet.Await(ctx, time.Second, func() error { // Poll slowly, because status requests use the node's CPU too.
		st, err := n.Status(ctx)
		if err == nil && st.Moving() > 0 {
			err = fmt.Errorf("%d slots are moving", st.Moving())
		}
		return err
	})
}

// remove removes a node from the cluster and waits until its slots have moved.
func (g *growthRun) remove(ctx context.Context, leaver *fleet.Node) error {
	through := g.SomeNode(leaver)
	if _, err := through.CLI(ctx, "cluster", "remove", leaver.Name, "--timeout", "15m"); err != nil {
		return err
	}
	g.Say("%s has left", leaver.Name)
	g.meter.SetNodes(g.Fleet.Others(leaver))
	leaver.Stop()
	if err := g.Fleet.Remove(leaver); err != nil {
		return err
	}
	return settled(ctx, through)
}
