package scenarios

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// Writes writes to all nodes while killing one or two of them in each round. Sometimes a node is
// also frozen or partitioned. Halfway through, one node joins and another is removed. Afterwards,
// every node must return all acknowledged samples.
func Writes(ctx context.Context, r *testbed.Run, rounds int) error {
	if err := r.Start(ctx, proxied); err != nil {
		return err
	}
	defer r.Stop()
	l, err := startTenantMix(ctx, r)
	if err != nil {
		return err
	}
	defer l.stop()
	replaced := make(chan error, 1)
	var leaver *fleet.Node
	kills := 0
	for i := range rounds {
		if i == rounds/2 {
			if leaver, err = replace(ctx, r, l, replaced); err != nil {
				return err
			}
			r.Say("%2d: %s joins, %s is removed", i+1, r.Fleet.Nodes[len(r.Fleet.Nodes)-1].Name, leaver.Name)
		}
		count := 1 + r.Rng.IntN(min(2, len(r.Fleet.Nodes)-1))
		if err := killWhileAnotherFails(ctx, r, count); err != nil {
			return err
		}
		kills += count
		r.Say("%2d: killed %d", i+1, count)
	}
	if leaver != nil {
		if err := <-replaced; err != nil {
			return err
		}
		if err := r.Fleet.Remove(leaver); err != nil {
			return err
		}
	}
	if err := r.Fleet.Settle(ctx); err != nil {
		return err
	}
	l.stop()
	r.Summary = fmt.Sprintf("%d kills on %d nodes, one of which was replaced; %d samples acknowledged, %d requests refused and retried",
		kills, r.Nodes, l.acknowledged(), len(l.refusedByRunning()))
	return l.check(ctx)
}

// removalTime is the timeout for removing a node.
const removalTime = 3 * time.Minute

// replace adds a node, starts removing another in the background, and returns the leaving node. The
// result of the removal is sent to the done channel. The removal is retried if the node that runs
// the command is killed.
func replace(ctx context.Context, r *testbed.Run, l *tenantMix, done chan<- error) (leaver *fleet.Node, err error) {
	if err := r.Fleet.Settle(ctx); err != nil {
		return nil, err
	}
	leaver = r.SomeNode()
	asked := r.Fleet.Others(leaver)
	if _, err := r.Fleet.Add(ctx, asked[0]); err != nil {
		return leaver, err
	}
	l.setTargets(load.TargetsOf(r.Fleet.Others(leaver)))
	go func() {
		i := 0
		done <- fleet.AwaitWithin(ctx, removalTime, time.Second, func(ctx context.Context) error {
			i++
			return removeMember(ctx, asked[i%len(asked)], leaver)
		})
	}()
	return leaver, nil
}

// removeMember removes a node from the cluster by running the command on another node. It succeeds
// if the node has already been removed.
func removeMember(ctx context.Context, asked, leaver *fleet.Node, args ...string) error {
	_, err := asked.CLI(ctx, append([]string{"cluster", "remove", leaver.Name}, args...)...)
	if err != nil && (strings.Contains(err.Error(), "no node") || strings.Contains(err.Error(), "no member") || strings.Contains(err.Error(), "is not a member")) {
		return nil
	}
	return err
}

// pause sleeps for a random duration up to the given maximum.
func pause(ctx context.Context, r *testbed.Run, most time.Duration) {
	_ = fleet.Rest(ctx, time.Duration(r.Rng.Int64N(int64(most))))
}

// killWhileAnotherFails kills count nodes. In half of the calls, a random node is also frozen or
// isolated meanwhile, possibly one of the killed nodes.
func killWhileAnotherFails(ctx context.Context, r *testbed.Run, count int) error {
	pause(ctx, r, 2*time.Second)
	var also *testbed.Outage
	switch r.Rng.IntN(4) {
	case 0:
		also = r.Freeze(r.SomeNode())
	case 1:
		also = testbed.Isolate.Do(r, r.SomeNode())
	}
	return killSome(ctx, r, count, func() error {
		pause(ctx, r, 3*time.Second)
		if also == nil {
			return nil
		}
		return r.Mend(ctx, also)
	})
}

// killSome kills the given number of nodes in quick succession, runs the callback while they are
// down, and restarts them.
func killSome(ctx context.Context, r *testbed.Run, count int, meanwhile func() error) error {
	var killed []*testbed.Outage
	for _, i := range r.Rng.Perm(len(r.Fleet.Nodes))[:count] {
		killed = append(killed, r.Kill(r.Fleet.Nodes[i]))
		pause(ctx, r, 500*time.Millisecond)
	}
	errs := []error{meanwhile()}
	for _, dead := range killed {
		errs = append(errs, r.Mend(context.WithoutCancel(ctx), dead))
	}
	return errors.Join(errs...)
}
