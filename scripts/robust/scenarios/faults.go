package scenarios

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// faults injects random faults into a cluster, one at a time.
type faults struct {
	*testbed.Run
	// setNodes receives the new node list after a node is added or removed.
	setNodes func([]*fleet.Node)
	done     int // number of faults so far
}

// allFaults lists the kinds of faults. Kinds with a higher weight are chosen more often.
var allFaults = []struct {
	name   string
	weight int
	do     func(*faults, context.Context) error
}{
	{"kill", 4, lasting(testbed.Kill, 0, 5*time.Second)},
	{"freeze", 4, lasting(testbed.Freeze, 3*time.Second, 10*time.Second)},
	{"isolate", 3, lasting(testbed.Isolate, 2*time.Second, 8*time.Second)},
	{"mute", 2, lasting(testbed.Mute, 2*time.Second, 8*time.Second)},
	{"deafen", 2, lasting(testbed.Deafen, 2*time.Second, 8*time.Second)},
	{"one pair", 1, lasting(testbed.Pair, 2*time.Second, 8*time.Second)},
	{"one way", 1, lasting(testbed.OneWay, 2*time.Second, 8*time.Second)},
	{"transfer", 3, (*faults).transfer},
	{"members", 3, (*faults).members},
	{"drain", 1, (*faults).drain},
	{"kill a majority", 1, (*faults).killMajority},
}

// run injects faults until ctx is done, and heals the last fault before returning.
func (f *faults) run(ctx context.Context) {
	total := 0
	for _, k := range allFaults {
		total += k.weight
	}
	for ctx.Err() == nil {
		f.rest(ctx, 500*time.Millisecond, 2*time.Second)
		dice := f.Rng.IntN(total)
		for _, k := range allFaults {
			if dice -= k.weight; dice >= 0 {
				continue
			}
			// A fault always runs to completion, because an interrupted membership change would be
			// a different fault than intended.
			f.done++
			if err := k.do(f, ctx); err != nil && ctx.Err() == nil {
				f.Say("%s: %v", k.name, err)
			}
			break
		}
	}
}

// rest sleeps for a random duration within the given bounds, or until ctx ends.
func (f *faults) rest(ctx context.Context, least, most time.Duration) time.Duration {
	d := least + time.Duration(f.Rng.Int64N(int64(most-least)))
	_ = fleet.Rest(ctx, d)
	return d
}

// victim picks the node to fail. Half of the time it picks the leader, whose failure has the
// greatest effect.
func (f *faults) victim(ctx context.Context) *fleet.Node {
	if f.Rng.IntN(2) == 0 {
		if l := f.Fleet.Leader(ctx); l != nil {
			return l
		}
	}
	return f.SomeNode()
}

// lasting returns a function that applies a fault to one node for a random duration
// within the given bounds.
func lasting(fault testbed.Fault, least, most time.Duration) func(*faults, context.Context) error {
	return func(f *faults, ctx context.Context) error {
		n := f.victim(ctx)
		outage := fault.Do(f.Run, n)
		d := f.rest(ctx, least, most)
		f.Say("%s %s for %v", fault.Name, n.Name, d.Round(time.Millisecond))
		return f.Mend(context.WithoutCancel(ctx), outage)
	}
}

// killMajority kills a random number of nodes, possibly all, and restarts them.
func (f *faults) killMajority(ctx context.Context) error {
	count := 1 + f.Rng.IntN(len(f.Fleet.Nodes))
	f.Say("kill %d nodes", count)
	return killSome(ctx, f.Run, count, func() error {
		f.rest(ctx, 0, 4*time.Second)
		return nil
	})
}

// transfer transfers Raft leadership. It may fail if no other node is eligible.
func (f *faults) transfer(ctx context.Context) error {
	n := f.SomeNode()
	f.Say("transfer leadership through %s", n.Name)
	_, err := n.CLI(ctx, "cluster", "transfer-leader")
	return err
}

// drain drains a node and then undrains it.
func (f *faults) drain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	n := f.victim(ctx)
	f.Say("drain and undrain %s", n.Name)
	if _, err := f.SomeNode().CLI(ctx, "cluster", "drain", n.Name); err != nil {
		return err
	}
	f.rest(ctx, 0, time.Second)
	_, err := f.SomeNode().CLI(ctx, "cluster", "undrain", n.Name)
	return err
}

// members changes the cluster's membership. It adds a node, or removes one either
// gracefully or by force after killing it.
func (f *faults) members(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if len(f.Fleet.Nodes) <= f.Nodes {
		return f.add(ctx)
	}
	n := f.victim(ctx)
	if f.Rng.IntN(2) == 0 {
		return f.removeByForce(ctx, n)
	}
	f.Say("remove %s", n.Name)
	if _, err := f.SomeNode(n).CLI(ctx, "cluster", "remove", n.Name, "--timeout", "30s"); err != nil {
		return errors.Join(err, f.removeByForce(ctx, n))
	}
	f.setNodes(f.Fleet.Others(n))
	return f.Fleet.Remove(n)
}

func (f *faults) add(ctx context.Context) error {
	n, err := f.Fleet.Add(ctx, f.SomeNode())
	if n == nil {
		return err
	}
	f.Say("add %s", n.Name)
	if err != nil {
		// The failed join may still have added the member, so remove it by force.
		return errors.Join(err, f.removeByForce(ctx, n))
	}
	f.setNodes(f.Fleet.Nodes)
	return nil
}

func (f *faults) removeByForce(ctx context.Context, n *fleet.Node) error {
	f.Say("kill %s and remove it", n.Name)
	if err := f.Fleet.Remove(n); err != nil {
		return err
	}
	f.setNodes(f.Fleet.Nodes)
	return fleet.Await(ctx, time.Second, func() error { return removeMember(ctx, f.SomeNode(), n, "--force") })
}

// end cleans up after interrupted faults: it starts stopped nodes and undrains draining
// nodes.
func (f *faults) end(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, n := range f.Fleet.Nodes {
		if !n.Running() {
			if err := n.Start(ctx); err != nil {
				return err
			}
		}
	}
	for _, n := range f.Fleet.Nodes {
		err := fleet.Await(ctx, 200*time.Millisecond, func() error {
			st, err := n.LocalStatus(ctx)
			if err != nil {
				return err
			}
			i := slices.IndexFunc(st.Nodes, func(m fleet.Member) bool { return m.Name == n.Name })
			if i >= 0 && st.Nodes[i].State != "draining" {
				return nil
			}
			_, err = n.CLI(ctx, "cluster", "undrain", n.Name)
			return errors.Join(err, fmt.Errorf("%s is draining", n.Name))
		})
		if err != nil {
			return err
		}
	}
	return nil
}
