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

// Node weights: the test raises a node's weight to move more slots to it, and afterwards restores
// the usual, default weight.
const (
	raised = 150
	usual  = 100
)

// addWeight makes slots move by raising the weight of node n. If n is nil, because every node
// already holds every slot, a new node joins instead.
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

// moved returns the slots under test that have changed replicas since the scenario
// started.
func (a *scenarioRun) moved(t testbed.Table) (all []int) {
	for _, s := range a.watched {
		if a.before.Slots[s].Changed != t.Slots[s].Changed {
			all = append(all, s)
		}
	}
	return all
}

// settled waits until the slots under test have stopped moving; some moves may be
// blocked by an unresponsive node. It also waits until the previous epoch is closed for each moved
// slot that the filter selects, based on the slot's state before the move.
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

// mayMoveTo returns a filter for the slots that may move to a node whose weight is raised: the
// slots that it does not hold yet, about half of which will move. If the node is nil, a new node
// joins and most slots move, so no filter is needed and the result is nil.
func mayMoveTo(gains *fleet.Node) func(testbed.Slot) bool {
	if gains == nil {
		return nil
	}
	return func(s testbed.Slot) bool { return !has(s.Replicas, gains) }
}

// watchedSlots is the number of slots that a scenario writes to.
const watchedSlots = 32

// chooseSlots picks the random slots that a scenario writes to. If the filter is not nil, half of
// the chosen slots match it.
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
