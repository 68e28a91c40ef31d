package scenarios

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// proxied routes the traffic between nodes through proxies, so that the test can
// disconnect nodes from each other.
var proxied = fleet.Config{Proxied: true}

// reconnected is how long the other nodes need to reconnect to a restarted node.
// Killing another node sooner would leave two of three nodes unreachable.
const reconnected = time.Second

// KillLeaders kills the Raft leader repeatedly while all nodes receive writes, and measures how
// long tenant updates wait for a new leader. Running nodes must not refuse any write.
func KillLeaders(ctx context.Context, r *testbed.Run, times int) error {
	if err := r.Start(ctx, proxied); err != nil {
		return err
	}
	defer r.Stop()
	l, err := startTenantMix(ctx, r)
	if err != nil {
		return err
	}
	defer l.stop()
	var waits []time.Duration
	for i := range times {
		if err := r.Fleet.Settle(ctx); err != nil {
			return err
		}
		if err := fleet.Rest(ctx, reconnected); err != nil {
			return err
		}
		wait, err := killLeader(ctx, r, l, i)
		if err != nil {
			return err
		}
		r.Say("%2d: a change was accepted after %v", i+1, wait.Round(time.Millisecond))
		waits = append(waits, wait)
	}
	l.stop()
	refused := l.refusedByRunning()
	for _, a := range refused {
		r.Found("%s refused a write: %d %s", a.Target, a.Status, a.Says)
	}
	r.Summary = fmt.Sprintf("killed %d times; time until the next accepted change: median %v, maximum %v; %d samples acknowledged meanwhile, %d requests refused by running nodes",
		len(waits), load.Quantile(waits, 0.5).Round(time.Millisecond), load.Quantile(waits, 1).Round(time.Millisecond), l.acknowledged(), len(refused))
	return l.check(ctx)
}

// killLeader kills the Raft leader, waits until a tenant update succeeds, and restarts the killed
// node.
func killLeader(ctx context.Context, r *testbed.Run, l *tenantMix, round int) (time.Duration, error) {
	leader := r.Fleet.Leader(ctx)
	if leader == nil {
		return 0, errors.New("the cluster has settled but has no leader")
	}
	l.setTargets(load.TargetsOf(r.Fleet.Others(leader)))
	killed := time.Now()
	dead := r.Kill(leader)
	wait, err := firstChange(ctx, r.Fleet, leader, fmt.Sprintf("kill-%d", round), killed)
	if err != nil {
		return 0, err
	}
	if err := r.Return(ctx, dead); err != nil {
		return 0, err
	}
	l.setTargets(load.TargetsOf(r.Fleet.Nodes))
	return wait, nil
}

// firstChange retries a tenant update through all surviving nodes until one succeeds, and returns
// the elapsed time.
func firstChange(ctx context.Context, f *fleet.Fleet, dead *fleet.Node, id string, since time.Time) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	done := make(chan time.Duration, len(f.Nodes))
	var wg sync.WaitGroup
	for _, n := range f.Others(dead) {
		wg.Go(func() {
			err := fleet.Await(ctx, 10*time.Millisecond, func() error {
				return n.AdminPut(ctx, tenantPath(id+"-"+n.Name), tenantBody{})
			})
			if err == nil {
				done <- time.Since(since)
			}
		})
	}
	defer wg.Wait()
	select {
	case d := <-done:
		cancel()
		return d, nil
	case <-ctx.Done():
		return 0, fmt.Errorf("no change was accepted after %s was killed: %w", dead.Name, ctx.Err())
	}
}
