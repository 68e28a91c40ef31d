// Package neighbours runs three steady tenants beside a noisy one, on nodes with a small memory budget and
// otherwise default settings. The steady tenants must see no refused write and no failed query, and the noisy
// tenant must recover by itself with all of its samples.
//
//	run.go       the phases and the report
//	steady.go    the steady tenants' senders and dashboards
//	noisy.go     the noisy tenant's loads
//	balancer.go  sends requests to the running nodes, and counts acknowledged samples
package neighbours

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

const (
	budgetBytes  = 384 << 20
	machineBytes = budgetBytes / 4 * 5 // the memory for which that budget is the default

	phaseTime    = time.Minute // shortest duration of a phase
	phaseTimeout = 20 * time.Minute
)

// run is the scenario in progress.
type run struct {
	*testbed.Run
	meter    *testbed.Meter
	balancer *balancer

	writes, queries observations // of the steady tenants
	quietP99        time.Duration
	worstP99        time.Duration
}

type phase struct {
	name string
	do   func(context.Context) error
}

// Run runs the scenario on a new cluster. The seed selects the kind of growth that comes first, and so fills
// the memory up to the early compaction.
func Run(ctx context.Context, bed *testbed.Run) error {
	if err := bed.Start(ctx, fleet.Config{Factor: min(bed.Nodes, 3), Args: []string{"--memory-budget", fmt.Sprintf("%dB", budgetBytes)}}); err != nil {
		return err
	}
	defer bed.Stop()
	r := &run{Run: bed, meter: bed.NewMeter(nil), balancer: newBalancer(bed.Fleet.Nodes)}
	defer r.meter.Watch(ctx, false)()

	stop := make(chan struct{})
	var running sync.WaitGroup
	stopSteady := sync.OnceFunc(func() {
		close(stop)
		running.Wait()
	})
	defer stopSteady()
	for tenant, series := range steadyTenants {
		running.Go(func() { r.sendSteadily(ctx, stop, tenant, series) })
		running.Go(func() { r.refreshDashboard(ctx, stop, tenant) })
	}
	for _, p := range r.phases(stopSteady) {
		if err := r.measure(ctx, p); err != nil {
			return fmt.Errorf("phase %q: %w", p.name, err)
		}
	}
	all := testbed.Sum("all", r.meter.Phases...)
	r.Summary = fmt.Sprintf("p99 of the steady tenants' writes: %v when quiet, %v in the worst phase; a node used up to %d MiB",
		r.quietP99, r.worstP99, all.Memory>>20)
	return r.RequireNoImpairment()
}

func (r *run) phases(stopSteady func()) []phase {
	rest := func(ctx context.Context) error { return fleet.Rest(ctx, phaseTime) }
	all := []phase{
		{"start", func(ctx context.Context) error { return fleet.Rest(ctx, dashboardDelay) }},
		{"quiet", rest},
	}
	for k, meanwhile := range []func(context.Context) error{r.awaitCompaction, r.restartOne, rest} {
		g := growths[(int(r.Seed%3)+2+k)%len(growths)]
		all = append(all, phase{g.metric, func(ctx context.Context) error { return r.grow(ctx, g, meanwhile) }})
	}
	return append(all,
		phase{"backlog", r.sendBacklog},
		phase{"huge queries", r.sendHugeQueries},
		phase{"recovery", r.awaitRecovery},
		phase{"restart and count", func(ctx context.Context) error {
			stopSteady()
			return r.restartAndCount(ctx)
		}},
	)
}

// measure runs a phase, and checks the steady tenants' requests and the nodes' memory.
func (r *run) measure(ctx context.Context, p phase) error {
	ctx, cancel := context.WithTimeout(ctx, phaseTimeout)
	defer cancel()
	if err := r.meter.Phase(ctx, p.name, p.do); err != nil {
		return err
	}
	measured := r.meter.Phases[len(r.meter.Phases)-1]
	writes, queries := r.writes.take(), r.queries.take()
	if p.name == "quiet" {
		r.quietP99 = writes.p99()
	}
	if r.quietP99 > 0 {
		r.worstP99 = max(r.worstP99, writes.p99())
	}
	r.Require(measured.Memory <= machineBytes, "%s took %v and %.0f CPU-seconds; memory of a node: %d MiB, at most %d",
		p.name, measured.Took().Round(time.Second), measured.Counts()[testbed.CPU], measured.Memory>>20, machineBytes>>20)
	r.Require(writes.failed == 0, "%s, steady writes: %v", p.name, writes)
	r.Require(queries.failed == 0, "%s, steady queries: %v", p.name, queries)
	if i := slices.IndexFunc(r.Fleet.Nodes, func(n *fleet.Node) bool { return !n.Running() }); i >= 0 {
		return fmt.Errorf("%s is not running: see %s", r.Fleet.Nodes[i].Name, r.Fleet.Nodes[i].LogFile())
	}
	return nil
}

// awaitCompaction waits until most nodes have compacted a head early.
func (r *run) awaitCompaction(ctx context.Context) error {
	return fleet.Await(ctx, 5*time.Second, func() error {
		compacted := 0
		for _, n := range r.Fleet.Nodes {
			err := n.Metrics(ctx, func(name string, v float64) {
				if name == "muster_tsdb_cuts_total" && v > 0 {
					compacted++
				}
			})
			if err != nil {
				return err
			}
		}
		if 2*compacted <= len(r.Fleet.Nodes) {
			return fmt.Errorf("only %d nodes have compacted a head", compacted)
		}
		return nil
	})
}

// restartOne restarts a random node in the middle of a phase.
func (r *run) restartOne(ctx context.Context) error {
	if err := fleet.Rest(ctx, phaseTime/2); err != nil {
		return err
	}
	n := r.SomeNode()
	r.Say("restarting %s", n.Name)
	if err := r.balancer.restart(ctx, n); err != nil {
		return err
	}
	return fleet.Rest(ctx, phaseTime/2)
}

// restartAndCount kills all nodes, and compares the stored samples with the acknowledged samples.
func (r *run) restartAndCount(ctx context.Context) error {
	for _, n := range r.Fleet.Nodes {
		n.Kill()
	}
	for _, n := range r.Fleet.Nodes {
		if err := n.Start(ctx); err != nil {
			return err
		}
	}
	if err := r.Fleet.Settle(ctx); err != nil {
		return err
	}
	var all, stored int64
	for p, acked := range r.balancer.acked {
		expr := fmt.Sprintf(`sum(count_over_time(%s{part="%d"}[6h]))`, p.metric, p.number)
		var sum int64
		err := fleet.AwaitWithin(ctx, 2*phaseTime, time.Second, func(ctx context.Context) (err error) {
			sum, err = r.SomeNode().Sum(ctx, p.tenant, expr, time.Now())
			return err
		})
		if err != nil {
			return err
		}
		if sum != acked {
			r.Found("tenant %s: %s is %d, but %d samples were acknowledged", p.tenant, expr, sum, acked)
		}
		all += acked
		stored += sum
	}
	r.Require(all > 0 && stored == all, "%d of %d acknowledged samples are stored", stored, all)
	return nil
}
