package fencing

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// raised is the node weight that attracts more slots, and usual is the default weight.
const (
	raised = 150
	usual  = 100
)

// addWeight gives a node more slots. n is nil if every node holds every slot, and a new node joins
// instead.
func (a *scenarioRun) addWeight(ctx context.Context, n *fleet.Node) error {
	if n == nil {
		ctx, cancel := context.WithTimeout(ctx, waitTimeout)
		defer cancel()
		_, err := a.Fleet.Add(ctx, a.leader)
		return err
	}
	return a.setWeight(ctx, n, raised, "--no-wait")
}

// setWeight changes a node's weight and runs `ring rebalance` with the given flags.
func (a *scenarioRun) setWeight(ctx context.Context, n *fleet.Node, weight int, flags ...string) error {
	a.weights[n.Name] = weight != usual
	if err := a.cli(ctx, "cluster", "set", n.Name, "--weight", strconv.Itoa(weight)); err != nil {
		return err
	}
	return a.cli(ctx, append([]string{"ring", "rebalance"}, flags...)...)
}

// setRingNodes restricts the ring to the given nodes and rebalances it. An empty list allows all
// nodes. Excluded nodes remain cluster members.
func (a *scenarioRun) setRingNodes(ctx context.Context, nodes []*fleet.Node, flags ...string) error {
	var names []string
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	a.excluded = len(names) > 0
	if err := a.cli(ctx, "ring", "set", "default", "--nodes", strings.Join(names, ",")); err != nil {
		return err
	}
	return a.cli(ctx, append([]string{"ring", "rebalance"}, flags...)...)
}

// moved returns the watched slots that have moved since the scenario started.
func (a *scenarioRun) moved(t testbed.Table) (all []int) {
	for _, s := range a.watched {
		if a.before.Slots[s].Changed != t.Slots[s].Changed {
			all = append(all, s)
		}
	}
	return all
}

// settled waits until the watched slots have stopped moving; some may be blocked by an unresponsive
// node. It also waits until the previous epochs are closed for the moved slots whose original state
// matches the filter.
func (a *scenarioRun) settled(ctx context.Context, which func(testbed.Slot) bool) error {
	const idleTime = 3 * time.Second // time without a move after which no more moves are expected
	last, since := 0, time.Now()
	return a.await(ctx, "slots to move and their previous epochs to close", func(t testbed.Table) bool {
		moved := a.moved(t)
		if len(moved) != last {
			last, since = len(moved), time.Now()
		}
		return last > 0 && time.Since(since) > idleTime &&
			!slices.ContainsFunc(moved, func(n int) bool { return t.Slots[n].OpenEpochs > 0 && which(a.before.Slots[n]) })
	})
}

// mayMoveTo returns a filter for the slots that may move to a node whose weight is raised. About
// half of the slots that the node does not hold will move. It returns nil if a node joins instead,
// because most slots move then.
func mayMoveTo(gains *fleet.Node) func(testbed.Slot) bool {
	if gains == nil {
		return nil
	}
	return func(s testbed.Slot) bool { return !has(s.Replicas, gains) }
}

// watchedSlots is the number of slots that a scenario writes to.
const watchedSlots = 32

// chooseSlots picks random slots. If preferred is not nil, half of the slots match it.
func (a *scenarioRun) chooseSlots(preferred func(testbed.Slot) bool) (chosen []int) {
	all := a.Rng.Perm(len(a.before.Slots))
	if preferred == nil {
		return all[:watchedSlots]
	}
	count := map[bool]int{}
	for _, n := range all {
		is := preferred(a.before.Slots[n])
		if count[is]++; count[is] <= watchedSlots/2 {
			chosen = append(chosen, n)
		}
	}
	return chosen
}
