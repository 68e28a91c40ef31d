package fencing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

func anySlot(testbed.Slot) bool { return true }

func has(replicas []string, n *fleet.Node) bool { return slices.Contains(replicas, n.Name) }

// Frozen freezes a node that has requests in flight, while slots move and their previous epochs are
// closed. When the node resumes, it still uses the old slot table.
var Frozen = Scenario{"node frozen", func(ctx context.Context, a *scenarioRun) error {
	victim, gains := a.pickNodes()
	if err := a.start(ctx, mayMoveTo(gains)); err != nil {
		return err
	}
	frozen := a.Freeze(victim)
	wait := a.burst(ctx, victim)
	if err := a.addWeight(ctx, gains); err != nil {
		return err
	}
	if err := a.settled(ctx, anySlot); err != nil {
		return err
	}
	a.wait(ctx, a.Hold+3*lookPace) // Give the slot table poller time to observe the move.
	err := a.thaw(ctx, frozen, victim)
	wait()
	return err
}}

// thaw resumes a frozen node, but blocks the leader's messages to it for another second. Otherwise
// the node might learn that slots have moved before its outdated writes hit a fence.
func (a *scenarioRun) thaw(ctx context.Context, frozen *testbed.Outage, n *fleet.Node) error {
	a.Fleet.Links.Cut(a.leader.Name, n.Name)
	defer a.Fleet.Links.Heal(false)
	err := a.Mend(ctx, frozen)
	a.wait(ctx, time.Second)
	return err
}

// Removed is a scenario that freezes one node while another is removed from the cluster. Some of
// the removed node's slots can only move to the frozen node, and must wait for it.
var Removed = Scenario{"node frozen while another is removed", func(ctx context.Context, a *scenarioRun) error {
	var victim *fleet.Node
	if victim, a.leaver = a.pickNodes(); a.leaver == nil {
		return fmt.Errorf("cannot remove a node from a cluster of %d nodes", len(a.Fleet.Nodes))
	}
	if err := a.start(ctx, func(s testbed.Slot) bool { return has(s.Replicas, a.leaver) }); err != nil {
		return err
	}
	frozen := a.Freeze(victim)
	wait := a.burst(ctx, victim)
	removing, cancel := context.WithTimeout(ctx, 2*waitTimeout)
	defer cancel()
	gone := make(chan error, 1)
	go func() { gone <- a.cli(removing, "cluster", "remove", a.leaver.Name) }()
	settled := a.settled(ctx, anySlot)
	a.wait(ctx, 3*lookPace)
	err := a.thaw(ctx, frozen, victim)
	wait()
	if err := errors.Join(settled, err, <-gone); err != nil {
		return err
	}
	return a.Fleet.Remove(a.leaver)
}}

// CutOff, Muted and Deafened partition a node that receives writes while slots move. CutOff drops
// messages in both directions, Muted drops outgoing messages, and Deafened drops incoming messages.
// TwoCoordinators cuts the node off from the leader only, so that it and the other nodes write the
// same series concurrently using different revisions of the slot table. Such a write waits five
// seconds for the leader's replica to respond.
var (
	CutOff = Scenario{"node cut off", func(ctx context.Context, a *scenarioRun) error {
		return a.receiver(ctx, a.Fleet.Nodes, true, true, 3*lookPace)
	}}
	Muted = Scenario{"messages from a node lost", func(ctx context.Context, a *scenarioRun) error {
		return a.receiver(ctx, a.Fleet.Nodes, true, false, 3*lookPace)
	}}
	Deafened = Scenario{"messages to a node lost", func(ctx context.Context, a *scenarioRun) error {
		return a.receiver(ctx, a.Fleet.Nodes, false, true, 3*lookPace)
	}}
	TwoCoordinators = Scenario{"node cut off from the leader", func(ctx context.Context, a *scenarioRun) error {
		return a.receiver(ctx, []*fleet.Node{a.leader}, true, true, 6500*time.Millisecond)
	}}
)

func (a *scenarioRun) receiver(ctx context.Context, from []*fleet.Node, out, in bool, hold time.Duration) error {
	victim, gains := a.pickNodes()
	if err := a.start(ctx, mayMoveTo(gains)); err != nil {
		return err
	}
	cut := a.Cut([]*fleet.Node{victim}, from, out, in)
	cut.Broken = cut.Broken && !in
	hears := func() {}
	if in {
		var err error
		if hears, err = a.markUnaware(ctx, victim); err != nil {
			return err
		}
	}
	if err := a.addWeight(ctx, gains); err != nil {
		return err
	}
	if err := a.settled(ctx, anySlot); err != nil {
		return err
	}
	a.wait(ctx, a.Hold+hold)
	wait := a.burst(ctx, victim)
	a.wait(ctx, time.Second)
	// Restore the links to the leader last, or the partitioned node might learn that slots have
	// moved before its outdated writes hit a fence.
	a.Fleet.Links.Heal(cut.Broken, a.leader.Name)
	a.wait(ctx, testbed.Reconnected)
	waitAgain := a.burst(ctx, victim)
	a.wait(ctx, time.Second)
	hears()
	err := a.Mend(ctx, cut)
	wait()
	waitAgain()
	a.wait(ctx, time.Second)
	return err
}

// Minority cuts off two of five nodes and removes one of them from the ring. The two nodes still
// acknowledge writes to slots for which they hold two of the three replicas. The previous epochs of
// these slots must therefore stay open, and no query result without the two nodes may be marked
// complete.
var Minority = Scenario{"two of five nodes cut off", func(ctx context.Context, a *scenarioRun) error {
	if len(a.others) < 2 {
		return fmt.Errorf("the scenario needs two non-voters, but the cluster has %d", len(a.others))
	}
	away := a.others[:2]
	theirs := func(s testbed.Slot) bool { return has(s.Replicas, away[0]) && has(s.Replicas, away[1]) }
	if err := a.start(ctx, theirs); err != nil {
		return err
	}
	cut := a.Cut(away, a.Fleet.Nodes, true, true)
	first, err1 := a.markUnaware(ctx, away[0])
	second, err2 := a.markUnaware(ctx, away[1])
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if err := a.setRingNodes(ctx, a.Fleet.Others(away[0]), "--no-wait"); err != nil {
		return err
	}
	if err := a.settled(ctx, func(s testbed.Slot) bool { return !theirs(s) }); err != nil {
		return err
	}
	begun := time.Now()
	a.writeSlots(ctx, away, theirs, 3*time.Second)
	// The two partitioned nodes now hold samples that a query on the majority side would miss.
	if err := a.readers.answered(ctx, append([]*fleet.Node{a.leader}, a.voters...), time.Now()); err != nil {
		return err
	}
	if err := a.checkOpenEpochs(ctx, theirs, away, begun); err != nil {
		return err
	}
	first()
	second()
	err := a.Mend(ctx, cut)
	a.wait(ctx, time.Second)
	return err
}}

// writeSlots sequentially writes the series of the matching slots to the given nodes for the
// duration d.
func (a *scenarioRun) writeSlots(ctx context.Context, to []*fleet.Node, which func(testbed.Slot) bool, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) && ctx.Err() == nil; {
		for i, slot := range a.watched {
			if !which(a.before.Slots[slot]) {
				continue
			}
			for _, n := range to {
				a.once(ctx, n, a.load.Templates[i])
			}
		}
		a.wait(ctx, writePace)
	}
}

// checkOpenEpochs checks the slots that moved away from partitioned nodes that still acknowledge
// writes. Their previous epochs must be open, and the ring status must name these nodes.
func (a *scenarioRun) checkOpenEpochs(ctx context.Context, which func(testbed.Slot) bool, away []*fleet.Node, since time.Time) error {
	t, err := a.look(ctx)
	if err != nil {
		return err
	}
	open, acked := 0, 0
	theirs := map[int]bool{}
	for _, slot := range a.moved(t) {
		if was := a.before.Slots[slot]; which(was) {
			theirs[slot] = true
			if t.Slots[slot].OpenEpochs > 0 {
				open++
			} else {
				a.Found("the epoch of slot %d with replicas %v is closed, although a quorum of the replicas cannot have announced its end", slot, was.Replicas)
			}
		}
	}
	for _, p := range a.load.Answers() {
		one := a.parts[p.Template]
		if p.Acked() && len(one) == 1 && theirs[a.watched[one[0]]] && p.Began.After(since) && slices.ContainsFunc(away, func(n *fleet.Node) bool { return n.Name == p.Target }) {
			acked++
		}
	}
	for _, n := range away {
		if !slices.Contains(t.WaitingFor, n.Name) {
			a.Found("%s keeps epochs open, but the status lists only %v", n.Name, t.WaitingFor)
		}
	}
	if open == 0 || acked == 0 {
		a.Found("the minority's slots have %d open epochs and %d acknowledged writes: nothing was tested", open, acked)
	}
	return nil
}

// Restart is a scenario that kills all Raft voters during a slot move and restarts only one, so
// that there is no leader. The non-voters continue with the last cluster state that they received,
// and one of them has not learned of the move.
var Restart = Scenario{"voters killed during a move", func(ctx context.Context, a *scenarioRun) error {
	if len(a.others) < 2 || len(a.voters) < 2 {
		return fmt.Errorf("the cluster has %d voting followers and %d non-voters, but the scenario needs two of each", len(a.voters), len(a.others))
	}
	deaf, hears, back := a.others[0], a.others[1], a.voters[0]
	if err := a.start(ctx, func(s testbed.Slot) bool {
		return has(s.Replicas, back) && has(s.Replicas, deaf) && !has(s.Replicas, hears)
	}); err != nil {
		return err
	}
	cut := a.Cut([]*fleet.Node{deaf}, []*fleet.Node{a.leader}, true, true)
	cut.Broken = true
	told, err := a.markUnaware(ctx, deaf)
	if err != nil {
		return err
	}
	a.observeFrom(hears)
	if err := a.addWeight(ctx, hears); err != nil {
		return err
	}
	err = a.await(ctx, "some slots to move", func(t testbed.Table) bool { return len(a.moved(t)) > 0 })
	a.meter.Look(ctx) // Read the counters now, because killing the processes resets them.
	var dead []*testbed.Outage
	for _, n := range append([]*fleet.Node{a.leader}, a.voters...) {
		dead = append(dead, a.Kill(n))
	}
	if err := errors.Join(err, a.Mend(ctx, cut), a.Return(ctx, dead[1])); err != nil {
		return err
	}
	a.wait(ctx, a.Hold+6*time.Second)
	told() // From here on the partitioned node may be up to date, because any restarted voter may become leader and update it.
	for _, outage := range slices.Delete(dead, 1, 2) {
		if err := a.Return(ctx, outage); err != nil {
			return err
		}
	}
	return nil
}}

// Silent is a scenario that freezes a node while the write quorum is one. The node's slots must not
// move, writes to them must succeed, and the ring status must name the frozen node as what blocks
// the move.
var Silent = Scenario{"node frozen, write quorum one", func(ctx context.Context, a *scenarioRun) error {
	victim, gains := a.pickNodes()
	of := func(s testbed.Slot) bool { return has(s.Replicas, victim) }
	if err := a.start(ctx, func(s testbed.Slot) bool { return of(s) && !has(s.Replicas, gains) }); err != nil {
		return err
	}
	frozen := a.Freeze(victim)
	wait := a.burst(ctx, victim)
	if err := a.addWeight(ctx, gains); err != nil {
		return err
	}
	if err := a.settled(ctx, func(s testbed.Slot) bool { return !of(s) }); err != nil {
		return err
	}
	var held testbed.Table // the slot table once only the frozen node blocks the move
	if err := a.await(ctx, "the status to list only "+victim.Name, func(t testbed.Table) bool {
		held = t
		return slices.Equal(t.WaitingFor, []string{victim.Name})
	}); err != nil {
		return err
	}
	// Undo the weight change. Slots with open epochs must not move, however long the rebalance
	// waits.
	short, cancel := context.WithTimeout(ctx, 3*time.Second)
	err := a.setWeight(short, gains, usual)
	cancel()
	if err == nil {
		a.Found("a rebalance finished although %s had not announced the previous step", victim.Name)
	}
	now, err := a.look(ctx)
	if err != nil {
		return err
	}
	open := 0
	for _, n := range a.watched {
		if held.Slots[n].OpenEpochs == 0 {
			continue
		}
		open++
		if now.Slots[n].Changed != held.Slots[n].Changed || now.Slots[n].OpenEpochs == 0 {
			a.Found("slot %d advanced from revision %d to %d with %d open epochs while %s was unresponsive", n,
				held.Slots[n].Changed, now.Slots[n].Changed, now.Slots[n].OpenEpochs, victim.Name)
		}
	}
	if open == 0 {
		a.Found("no epoch was held open: nothing was tested")
	}
	err = a.thaw(ctx, frozen, victim)
	wait()
	return err
}}

// pickNodes picks a node to fail and a node to gain slots, neither of which is the leader. The
// second result is nil if every node already holds every slot, in which case a new node must join
// to make slots move.
func (a *scenarioRun) pickNodes() (suffers, gains *fleet.Node) {
	all := slices.Concat(a.voters, a.others)
	a.Rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if len(a.Fleet.Nodes) == a.Factor {
		return all[0], nil
	}
	return all[0], all[1]
}

// unaware is a period in which a partition kept a node from receiving Raft updates, so
// that its slot table may be outdated.
type unaware struct {
	node       string
	revision   uint64 // highest revision that any member had applied when the period started
	begin, end time.Time
}

// markUnaware records that a node is cut off from Raft updates from now until the returned function
// is called.
func (a *scenarioRun) markUnaware(ctx context.Context, n *fleet.Node) (mended func(), err error) {
	st, err := a.leader.LocalStatus(ctx)
	if err != nil {
		return nil, err
	}
	u := &unaware{node: n.Name, begin: time.Now()}
	for _, m := range st.Nodes {
		u.revision = max(u.revision, m.Applied)
	}
	a.unaware = append(a.unaware, u)
	return func() { u.end = time.Now() }, nil
}

// unawareAt returns the recorded period in which a node was cut off from Raft updates and that
// includes the given time, or the zero value if there is none.
func (a *scenarioRun) unawareAt(node string, at time.Time) unaware {
	for _, u := range a.unaware {
		if u.node == node && !at.Before(u.begin) && at.Before(u.end) {
			return *u
		}
	}
	return unaware{}
}
