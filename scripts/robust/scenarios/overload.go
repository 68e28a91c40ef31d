package scenarios

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// Overload configures a scenario in which senders offer twice the load that the nodes can take, and retry.
type Overload struct {
	Series int
	// Cores is the CPU quota of each node. It must be so low that storing one sample of each series takes longer
	// than the quorum timeout.
	Cores float64
	// Each is the duration of each overload. The peak rate is measured for a third of that time, before and after.
	Each time.Duration
}

// minOverloadShare is the share of their peak rate that overloaded nodes must acknowledge.
const minOverloadShare = 0.7

type overloadRun struct {
	Overload
	*testbed.Run
	load  *load.Load
	round int // the first unused round
}

// RunOverload runs the overload scenario with current samples, and with late samples for the time of a block.
func RunOverload(ctx context.Context, r *testbed.Run, c Overload) error {
	if err := r.Start(ctx, fleet.Config{Factor: min(r.Nodes, 3), Cores: c.Cores}); err != nil {
		return err
	}
	defer r.Stop()
	config := load.Config{Tenants: []string{"busy"}, Series: c.Series, Labels: 10, PerRequest: 2000, InFlight: 12, Back: 7 * time.Hour}
	l, err := load.New(config, load.TargetsOf(r.Fleet.Nodes))
	if err != nil {
		return err
	}
	defer l.Close()
	window := time.Now().Add(-4 * time.Hour).Truncate(2 * time.Hour).UnixMilli()
	late := func(round int) int64 { return window + int64(round) }
	// The last sample of the block follows all late samples.
	l.Closed(ctx, l.Rounds(0, 2, func(round int) int64 { return window + int64(round)*time.Hour.Milliseconds() }))
	if err := fleet.AwaitWithin(ctx, 2*stallTimeout, time.Second, func(ctx context.Context) error { return requireCuts(ctx, r.Fleet.Nodes) }); err != nil {
		return err
	}
	l.Closed(ctx, l.Rounds(2, 4, l.Now))
	l.Closed(ctx, l.Rounds(4, 5, late))
	o := &overloadRun{Overload: c, Run: r, load: l, round: 5}
	o.compare(ctx, "late", late)
	o.compare(ctx, "current", l.Now) // last, because it leaves the most samples to repair
	if err := r.RequireNoImpairment(); err != nil {
		return err
	}
	return r.CountBack(ctx, l)
}

// requireCuts returns an error unless all nodes have compacted a head.
func requireCuts(ctx context.Context, nodes []*fleet.Node) error {
	for _, n := range nodes {
		done := false
		err := n.Metrics(ctx, func(name string, v float64) { done = done || name == "muster_tsdb_cuts_total" && v > 0 })
		if err != nil {
			return err
		}
		if !done {
			return fmt.Errorf("%s has not compacted its head", n.Name)
		}
	}
	return nil
}

// compare alternates between the peak rate and overload, because the cost of a sample changes as the heads grow.
func (o *overloadRun) compare(ctx context.Context, name string, at func(round int) int64) {
	const turns = 2
	var peak, offered, acked float64
	before := o.peak(ctx, at)
	for range turns {
		rate := o.offer(ctx, 2*before, at)
		after := o.peak(ctx, at)
		o.Say("%s samples per second: %.0f before, %.0f during and %.0f after the overload", name, before, rate, after)
		peak += (before + after) / 2 / turns
		offered += 2 * before / turns
		acked += rate / turns
		before = after
	}
	result := fmt.Sprintf("%s samples: %.0f of %.0f per second acknowledged, %.0f %% of the peak rate", name, acked, offered, 100*acked/peak)
	o.RequireInTime(acked >= minOverloadShare*peak, "%s", result)
	o.Summary += result + ". "
}

// rateIn returns the samples per second that were acknowledged in a period.
func (o *overloadRun) rateIn(from, to time.Time) float64 {
	within := o.load.Take().Which(func(a *load.Answer) bool { return a.Ended.After(from) && a.Ended.Before(to) })
	return float64(within.Samples()) / to.Sub(from).Seconds()
}

// peak returns the rate with a few requests at a time.
func (o *overloadRun) peak(ctx context.Context, at func(round int) int64) float64 {
	began := time.Now()
	end := began.Add(o.Each / 3)
	for ; ctx.Err() == nil && time.Now().Before(end); o.round++ {
		o.load.Closed(ctx, o.load.Rounds(o.round, o.round+1, at))
	}
	return o.rateIn(began, time.Now())
}

// offer sends at a fixed rate, with one queue for each 2,000 series. It returns the acknowledged rate after the
// first third of the time, in which the queues fill.
func (o *overloadRun) offer(ctx context.Context, rate float64, at func(round int) int64) float64 {
	every := time.Duration(float64(o.Series) / rate * float64(time.Second))
	began := time.Now()
	end := began.Add(o.Each)
	var queues sync.WaitGroup
	for i, t := range o.load.Templates {
		queues.Go(func() {
			due := began.Add(every * time.Duration(i) / time.Duration(len(o.load.Templates)))
			for round := o.round; fleet.Rest(ctx, time.Until(due)) == nil && time.Now().Before(end); round++ {
				o.load.Closed(ctx, slices.Values([]load.Request{{Template: t, Round: round, At: at(round)}}))
				due = due.Add(every)
			}
		})
	}
	queues.Wait()
	o.round += int(o.Each/every) + 1
	return o.rateIn(began.Add(o.Each/3), end)
}
