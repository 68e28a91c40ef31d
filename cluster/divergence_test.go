package cluster

import (
	"context"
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
)

// spoil makes the i-th node apply the next command wrongly, once.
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

// spoiled is a cluster of three voters and the index of each node.
func spoiled(t *testing.T) (*bed, *spoil, func(*bedNode) int) {
	b, s := newBed(t), &spoil{}
	b.adjust = s.adjust
	b.cluster(3, entry.InitRequest{})
	b.voters(3)
	b.settled()
	b.agree()
	return b, s, func(n *bedNode) int { return slices.Index(b.nodes, n) }
}

func (b *bed) healed(n *bedNode) {
	b.t.Helper()
	b.eventually(n.name+" is well again", func() string {
		st := n.node.State()
		for i := range 3 {
			if st.Tenant(fmt.Sprintf("ghost-%d", i)) != nil {
				return "it has a ghost"
			}
		}
		return strings.Join(n.node.Problems(), "; ")
	})
	b.voters(3)
	b.agree()
	if _, ok := n.node.AddressOf("n1"); !ok {
		b.t.Error("it forgot where the others are")
	}
}

func TestAFollowerThatDivergesFetchesItsState(t *testing.T) {
	b, s, index := spoiled(t)
	leader := b.leader()
	follower := b.nodes[(index(leader)+1)%3]
	old := follower.node.raft.Engine()
	s[index(follower)].Store(true)
	leader.propose(clustertest.PutTenant("a"))
	b.eventually("it starts anew", func() string {
		if follower.node.raft.Engine() != old {
			return ""
		}
		return "it runs the same raft"
	})
	b.healed(follower)
	for _, n := range b.nodes {
		n.propose(clustertest.PutTenant("by-" + n.name))
	}
	b.agree()
	// It starts from what it has fetched.
	follower.restart()
	b.healed(follower)
}

// TestReadsWaitWhileTheStateIsReplaced: it has the revision, and is wrong.
func TestReadsWaitWhileTheStateIsReplaced(t *testing.T) {
	b := newBed(t)
	b.cluster(1, entry.InitRequest{})
	b.settled()
	n := b.nodes[0].node
	why := "it differs"
	n.fsm.Doubt(why)
	b.eventually("a read is told why it waits", func() string {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		rev, err := n.Barrier(ctx)
		switch {
		case err == nil:
			t.Fatalf("a read point at %d", rev)
			return ""
		case !strings.Contains(err.Error(), why):
			return err.Error() // on a busy machine the leader may have lost its lease
		default:
			return ""
		}
	})
	n.fsm.Doubt("")
	if _, err := n.Barrier(b.nodes[0].ctx()); err != nil {
		t.Error(err)
	}
}

func TestALeaderThatDivergesHandsOver(t *testing.T) {
	b, s, index := spoiled(t)
	leader := b.leader()
	s[index(leader)].Store(true)
	if _, err := leader.node.Propose(leader.ctx(), clustertest.PutTenant("a")); err != nil {
		t.Fatal(err)
	}
	b.eventually("another leads", func() string {
		if l := b.leader(); l != leader {
			return ""
		}
		return leader.name + " leads still"
	})
	b.healed(leader)
	leader.propose(clustertest.PutTenant("b"))
	b.agree()
}

func TestNoNodeStopsIfNoStateHasAMajority(t *testing.T) {
	b, s, _ := spoiled(t)
	leader := b.leader()
	engines := map[*bedNode]*consensus.Engine{}
	for i, n := range b.nodes {
		engines[n] = n.node.raft.Engine()
		s[i].Store(true)
	}
	leader.propose(clustertest.PutTenant("a"))
	b.eventually("the alarm is raised", func() string {
		for _, h := range leader.node.Health() {
			if h.GetDiverged() != "" {
				t.Fatalf("%s is said to differ from a majority that is none", h.GetReport().GetNode())
			}
			if h.GetDisputed() == "" {
				return h.GetReport().GetNode() + " looks well"
			}
		}
		return ""
	})
	for _, n := range b.nodes {
		n.propose(clustertest.PutTenant("by-" + n.name)) // it goes on
		if n.node.raft.Engine() != engines[n] {
			t.Errorf("%s was stopped", n.name)
		}
	}
}

func TestStatesAreCheckedAtOneRevision(t *testing.T) {
	b := newBed(t)
	b.cluster(3, entry.InitRequest{})
	b.voters(3)
	leader := b.leader()
	leader.propose(&clusterpb.Command{Change: &clusterpb.Command_CheckState{CheckState: &clusterpb.CheckState{}}})
	b.eventually("all report one check", func() string {
		var at *clusterpb.Report
		for _, h := range leader.node.Health() {
			r := h.GetReport()
			switch {
			case r.GetCheckHash() == 0:
				return r.GetNode() + " reports none"
			case at == nil:
				at = r
			case at.GetCheckRevision() != r.GetCheckRevision() || at.GetCheckHash() != r.GetCheckHash():
				return r.GetNode() + " reports another"
			}
		}
		return ""
	})
}
