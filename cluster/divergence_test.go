package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// spoil has one flag per node. Setting a flag makes that node apply its next command incorrectly.
type spoil [3]atomic.Bool

func (s *spoil) adjust(n *Node, i int) {
	right := n.fsm.Step
	n.fsm.Step = func(st *state.State, entry *raft.Log) (*state.State, state.Result, error) {
		next, result, err := right(st, entry)
		if err == nil && s[i].CompareAndSwap(true, false) {
			next, _ = st.Apply(entry.Index, &clusterpb.Command{
				TimeMs: 1, Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: fmt.Sprintf("ghost-%d", i)}},
			})
		}
		return next, result, err
	}
}

// spoiled starts a cluster of three voters. It returns one flag per node that makes the node apply
// its next command incorrectly, and a function that maps a node to its index.
func spoiled(b *bed) (*spoil, func(*bedNode) int) {
	s := &spoil{}
	b.adjust = s.adjust
	b.cluster(3, entry.InitRequest{})
	b.voters(3)
	b.settled()
	b.agree()
	return s, func(n *bedNode) int { return slices.Index(b.nodes, n) }
}

func (b *bed) healed(n *bedNode) {
	b.t.Helper()
	testkit.Eventually(b.t, n.name+" is well again", func() error {
		st := n.node.State()
		for i := range 3 {
			if st.Tenant(fmt.Sprintf("ghost-%d", i)) != nil {
				return errors.New("it has a ghost")
			}
		}
		return asError(strings.Join(n.node.Problems(), "; "))
	})
	b.voters(3)
	b.agree()
	if _, ok := n.node.AddressOf("n1"); !ok {
		b.t.Error("it forgot where the others are")
	}
}

func TestAFollowerThatDivergesFetchesItsState(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		s, index := spoiled(b)
		leader := b.leader()
		follower := b.nodes[(index(leader)+1)%3]
		old := follower.node.raft.Engine()
		s[index(follower)].Store(true)
		leader.propose(clustertest.PutTenant("a"))
		testkit.Eventually(t, "it starts anew", func() error {
			if follower.node.raft.Engine() != old {
				return nil
			}
			return errors.New("it runs the same raft")
		})
		b.healed(follower)
		for _, n := range b.nodes {
			n.propose(clustertest.PutTenant("by-" + n.name))
		}
		b.agree()
		// After a restart, the follower still uses the correct state that it fetched from the
		// leader.
		follower.restart()
		b.healed(follower)
	})
}

// Reads wait while a diverged state is being replaced, even though it has the required revision.
func TestReadsWaitWhileTheStateIsReplaced(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(1, entry.InitRequest{})
		b.settled()
		n := b.nodes[0].node
		why := "it differs"
		n.fsm.Doubt(why)
		// Vary the timeout, so that it expires both during an attempt and between attempts.
		for timeout := 100 * time.Millisecond; timeout <= 300*time.Millisecond; timeout += 10 * time.Millisecond {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			rev, err := n.Barrier(ctx)
			cancel()
			if err == nil || !strings.Contains(err.Error(), why) {
				t.Fatalf("a read with a timeout of %v: revision %d, error %v", timeout, rev, err)
			}
		}
		n.fsm.Doubt("")
		if _, err := n.Barrier(b.nodes[0].ctx()); err != nil {
			t.Error(err)
		}
	})
}

func TestALeaderThatDivergesHandsOver(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		s, index := spoiled(b)
		leader := b.leader()
		s[index(leader)].Store(true)
		if _, err := leader.node.Propose(leader.ctx(), clustertest.PutTenant("a")); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "another leads", func() error {
			if l := b.leader(); l != leader {
				return nil
			}
			return errors.New(leader.name + " leads still")
		})
		b.healed(leader)
		leader.propose(clustertest.PutTenant("b"))
		b.agree()
	})
}

func TestNoNodeStopsIfNoStateHasAMajority(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		s, _ := spoiled(b)
		leader := b.leader()
		engines := map[*bedNode]*consensus.Engine{}
		for i, n := range b.nodes {
			engines[n] = n.node.raft.Engine()
			s[i].Store(true)
		}
		leader.propose(clustertest.PutTenant("a"))
		testkit.Eventually(t, "the alarm is raised", func() error {
			for _, h := range leader.node.Health() {
				if h.GetDiverged() != "" {
					t.Fatalf("%s is said to differ from a majority that is none", h.GetReport().GetNode())
				}
				if h.GetDisputed() == "" {
					return errors.New(h.GetReport().GetNode() + " looks well")
				}
			}
			return nil
		})
		for _, n := range b.nodes {
			n.propose(clustertest.PutTenant("by-" + n.name)) // the node still accepts changes
			if n.node.raft.Engine() != engines[n] {
				t.Errorf("%s was stopped", n.name)
			}
		}
	})
}

func TestStatesAreCheckedAtOneRevision(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		leader := b.leader()
		leader.propose(&clusterpb.Command{Change: &clusterpb.Command_CheckState{CheckState: &clusterpb.CheckState{}}})
		testkit.Eventually(t, "all report one check", func() error {
			var at *clusterpb.Report
			for _, h := range leader.node.Health() {
				r := h.GetReport()
				switch {
				case r.GetCheckHash() == 0:
					return errors.New(r.GetNode() + " reports none")
				case at == nil:
					at = r
				case at.GetCheckRevision() != r.GetCheckRevision() || at.GetCheckHash() != r.GetCheckHash():
					return errors.New(r.GetNode() + " reports another")
				}
			}
			return nil
		})
	})
}
