package cluster

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/leader"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestALeaderWhoseDiskIsFullHandsOver(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		var left [3]atomic.Int64
		for i := range left {
			left[i].Store(1 << 30)
		}
		b.adjust = func(n *Node, i int) {
			n.disk.FreeBytes = func(string) (int64, error) { return left[i].Load(), nil }
		}
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		old := b.leader()
		at := 0
		for i, n := range b.nodes {
			if n == old {
				at = i
			}
		}
		left[at].Store(consensus.TightBytes - 1)
		testkit.Eventually(t, "another leads", func() error {
			if l := b.leader(); l != old {
				return nil
			}
			return errors.New(old.name + " leads still")
		})
		old.propose(clustertest.PutTenant("goes-on"))

		// When every node's disk is full, changes are refused but the cluster keeps running.
		for i := range left {
			left[i].Store(consensus.FullBytes - 1)
		}
		testkit.Eventually(t, "changes are refused", func() error {
			answer, err := old.node.Propose(old.ctx(), clustertest.PutTenant("too-much"))
			if err != nil {
				return err
			}
			if answer.GetRefusal().GetKind() != clusterpb.Refusal_LIMIT {
				return errors.New("it was made")
			}
			return nil
		})
		for i := range left {
			left[i].Store(1 << 30)
		}
		old.propose(clustertest.PutTenant("room-again"))
	})
}

// A leader that is low on disk space keeps leading if no other node can take over.
func TestALeaderWithoutSuccessorsGoesOn(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.adjust = func(n *Node, _ int) {
			n.disk.FreeBytes = func(string) (int64, error) { return consensus.TightBytes - 1, nil }
		}
		only := b.cluster(1, entry.InitRequest{})[0]
		if err := leader.NewTerm(only.node.tasks, only.node.raft.Engine()).ResignIfDiskFull(t.Context()); err != nil {
			t.Errorf("nobody is there to lead: %v", err)
		}
		only.propose(clustertest.PutTenant("a"))
	})
}
