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

// The proxied configuration routes the traffic between nodes through proxies, so that the test can
// disconnect nodes from each other.
var proxied = fleet.Config{Proxied: true}

const writtenTenant = "load"

// write sends 10,000 samples per second to all nodes in turn. Every request is retried until a node
// acknowledges it.
func write(ctx context.Context, r *testbed.Run) (l *load.Load, stop func() int, err error) {
	l, err = load.New(load.Config{Tenants: []string{writtenTenant}, Series: 4000, Labels: 5, PerRequest: 200}, load.TargetsOf(r.Fleet.Nodes))
	if err != nil {
		return nil, nil, err
	}
	l.Closed(ctx, l.Rounds(0, 1, l.Now)) // Create the tenant and its series.
	l.Take()
	return l, l.Open(ctx, 10_000, 1), nil
}

// refusedByRunning returns the error responses since the load started. It skips requests that got
// no response because the node was dead.
func refusedByRunning(l *load.Load) load.Answers {
	return l.Take().Refused().Which(func(a *load.Answer) bool { return a.Status != 0 })
}

// The reconnected constant is how long the other nodes need to reconnect to a restarted node.
// Killing another node sooner would leave two of three nodes unreachable.
const reconnected = time.Second

// KillLeaders kills the Raft leader repeatedly while all nodes receive writes, and measures how
// long tenant updates wait for a new leader. Running nodes must not refuse any write.
func KillLeaders(ctx context.Context, r *testbed.Run, times int) error {
	if err := r.Start(ctx, proxied); err != nil {
		return err
	}
	defer r.Stop()
	l, stop, err := write(ctx, r)
	if err != nil {
		return err
	}
	defer l.Close()
	defer stop()
	var waits []time.Duration
	for i := range times {
		if err := errors.Join(r.Fleet.Settle(ctx), fleet.Rest(ctx, reconnected)); err != nil {
			return err
		}
		wait, err := killLeader(ctx, r, l, i)
		if err != nil {
			return err
		}
		r.Say("%2d: a change was accepted after %v", i+1, wait.Round(time.Millisecond))
		waits = append(waits, wait)
	}
	stop()
	refused := refusedByRunning(l)
	for _, a := range refused {
		r.Found("%s refused a write: %d %s", a.Target, a.Status, a.Says)
	}
	r.Summary = fmt.Sprintf("killed %d times; time until the next accepted change: median %v, maximum %v; %d samples acknowledged meanwhile, %d requests refused by running nodes",
		len(waits), load.Quantile(waits, 0.5).Round(time.Millisecond), load.Quantile(waits, 1).Round(time.Millisecond), l.Acknowledged()[writtenTenant], len(refused))
	return r.CountBack(ctx, l)
}

// killLeader kills the Raft leader, waits until a tenant update succeeds, and restarts the killed
// node.
func killLeader(ctx context.Context, r *testbed.Run, l *load.Load, round int) (time.Duration, error) {
	leader := r.Fleet.Leader(ctx)
	if leader == nil {
		return 0, errors.New("the cluster has settled but has no leader")
	}
	l.SetTargets(load.TargetsOf(r.Fleet.Others(leader)))
	killed := time.Now()
	dead := r.Kill(leader)
	wait, err := firstChange(ctx, r.Fleet, leader, fmt.Sprintf("kill-%d", round), killed)
	if err != nil {
		return 0, err
	}
	if err := r.Return(ctx, dead); err != nil {
		return 0, err
	}
	l.SetTargets(load.TargetsOf(r.Fleet.Nodes))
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
