package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// moving returns the slot move in progress in the default ring, according to node i.
func (b *bed) moving(i int) *clusterpb.Move {
	return b.nodes[i].node.Cluster.State().Ring("default").Spec.GetMove()
}

// movedOn waits until the slot move in progress has moved more than the given number of replicas.
// It fails the test if the move finishes first.
func (b *bed) movedOn(i int, before uint64) uint64 {
	b.t.Helper()
	testkit.Eventually(b.t, fmt.Sprintf("slots move, beyond %d", before), func() error {
		switch m := b.moving(i); {
		case m == nil && before > 0:
			b.t.Fatal("the move is over: nothing is left to be seen in the middle of it")
		case m.GetMoved() <= before:
			return fmt.Errorf("%v", m)
		}
		return nil
	})
	return b.moving(i).GetMoved()
}

// moveSlowly limits slot moves to a few slots per second, so that they outlast the test's commands
// even on a busy machine.
func (b *bed) moveSlowly() {
	b.t.Helper()
	b.write(0, "bulk", batch("m", 400, time.Now().UnixMilli())...)
	b.cli(0, "settings", "set", "move_series_per_second=8")
}

// leadBy makes node i the leader.
func (b *bed) leadBy(i int) {
	b.t.Helper()
	name := b.nodes[i].cfg.Name
	testkit.Eventually(b.t, name+" leads", func() error {
		_, msg, _ := b.try(0, "cluster", "transfer-leader", name)
		if l, _ := b.nodes[0].node.Cluster.Leader(); l != name {
			return fmt.Errorf("%q leads: %s", l, msg)
		}
		return nil
	})
}

// rests waits until no slot has moved for several iterations of the leader's control
// loop.
func (b *bed) rests(i int) {
	b.t.Helper()
	table := func() string {
		return fmt.Sprint(b.nodes[i].node.Cluster.State().Ring("default").Table.Held())
	}
	testkit.Eventually(b.t, "the slots rest", func() error {
		before, rounds := table(), 8*b.nodes[i].cfg.Timing.Round
		for begin := time.Now(); time.Since(begin) < rounds; {
			b.cli(i, "tenant", "create", fmt.Sprintf("rest-%d", b.nodes[i].node.Cluster.State().Revision()))
			time.Sleep(rounds / 16)
		}
		if now := table(); now != before {
			return fmt.Errorf("%s, then %s", before, now)
		}
		return nil
	})
}

// TestAMoveSurvivesItsLeaderAndObeysItsOperator moves slots to a new node in many small batches.
// During the move the leader is stopped, the move is cancelled and restarted, and maintenance mode
// is turned on and off. No write may be refused.
func TestAMoveSurvivesItsLeaderAndObeysItsOperator(t *testing.T) {
	t.Parallel()
	onCluster(t, moveInManyBatches)
}

func moveInManyBatches(t *testing.T, b *bed) {
	const leader = 2 // n3 is always a voter, and the writer does not use it
	last := len(b.nodes) - 1
	b.moveSlowly()
	b.leadBy(leader)
	p := b.writeInBackground("a", 30, 0, 1)
	defer func() { p.stop() }()
	look := func() { // checks that no write has been refused and no sample is missing so far
		t.Helper()
		p.awaitWrites(5)
		p.stopUnrefused()
		p.complete(0, leader)
		b.audit()
		p = b.writeInBackground("a", 30, 0, 1)
	}
	p.awaitWrites(5)
	b.grow()
	at := b.movedOn(0, 0)
	require.Contains(t, b.cli(1, "ring", "show"), "cause: "+b.nodes[last+1].cfg.Name+" joined, since ")

	b.stop(leader)
	at = b.movedOn(0, at)
	b.start(leader)
	b.movedOn(0, at)
	testkit.Eventually(b.t, "the former leader is back", b.nodes[leader].node.Ready.Err)
	look()

	b.cli(1, "ring", "rebalance", "--cancel")
	b.rests(1)
	out := b.cli(0, "ring", "show")
	require.Contains(t, out, "cancelled: ")
	require.Contains(t, out, "go on:  muster ring rebalance default")
	b.settle() // wait until no slot is moving or under-replicated
	look()

	b.cli(1, "ring", "rebalance", "--no-wait")
	b.movedOn(1, 0)
	b.cli(0, "settings", "set", "maintenance=true")
	b.rests(0)
	require.NotNil(t, b.moving(0))
	require.Contains(t, b.cli(0, "ring", "show"), "waits: maintenance is on")
	require.Contains(t, b.awaitHealthy(0), "waiting: maintenance is on")
	_, msg, code := b.try(1, "ring", "rebalance", "--timeout", "1ms")
	require.Equal(t, exitFailed, code, msg)
	require.Contains(t, msg, "continues in the background")
	look()

	b.cli(0, "settings", "set", "maintenance=false", "move_series_per_second=20000")
	require.Contains(t, b.cli(1, "ring", "rebalance"), "rebalanced ring default")
	require.Nil(t, b.moving(1))
	b.settle()
	require.NoError(t, b.balanced(last+2))
	p.awaitWrites(5)
	p.stopUnrefused()
	p.complete(0, leader, last+1)
}

// balanced returns an error unless the slots of the default ring are spread over the
// given number of nodes, with counts that differ by at most one.
func (b *bed) balanced(nodes int) error {
	var show struct {
		Slots []struct {
			Replicas []string `json:"replicas"`
		} `json:"slots"`
	}
	if err := json.Unmarshal([]byte(b.cli(0, "ring", "show", "-o", "json")), &show); err != nil {
		return err
	}
	held := map[string]int{}
	for _, s := range show.Slots {
		for _, n := range s.Replicas {
			held[n]++
		}
	}
	var counts []int
	for _, n := range held {
		counts = append(counts, n)
	}
	slices.Sort(counts)
	if len(counts) != nodes || counts[nodes-1]-counts[0] > 1 {
		return fmt.Errorf("held %v, want %d nodes", held, nodes)
	}
	return nil
}

// TestANodeIsRemovedWhileAnotherJoins checks that a single slot move handles both the join and the
// removal without refusing a write. Unlike a rebalance, the move off the departing node cannot be
// cancelled.
func TestANodeIsRemovedWhileAnotherJoins(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 2, fewSlots)
		b.moveSlowly()
		p := b.writeInBackground("a", 30, 0, 1)
		defer p.stop()
		p.awaitWrites(5)
		b.grow()
		b.movedOn(0, 0)
		_, msg, code := b.try(0, "cluster", "remove", "n3", "--timeout", "1ms")
		require.Equal(t, exitFailed, code, msg)
		testkit.Eventually(b.t, "the move tells of the removal", func() error {
			if out := b.cli(1, "ring", "show"); !strings.Contains(out, "cause: removal of n3, by ") {
				return errors.New(out)
			}
			return nil
		})
		_, msg, code = b.try(1, "ring", "rebalance", "--cancel")
		require.Equal(t, exitConflict, code, msg)
		require.Contains(t, msg, "cancel the removal with `muster cluster remove n3 --cancel`")
		b.cli(0, "settings", "set", "move_series_per_second=20000")
		b.cli(0, "cluster", "remove", "n3")
		b.stop(2)
		b.settle()
		require.NoError(t, b.balanced(3))
		p.awaitWrites(5)
		p.stopUnrefused()
		p.complete(0, 1, 3)
		b.audit()
	})
}
