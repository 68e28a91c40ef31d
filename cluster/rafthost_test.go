package cluster

import (
	"errors"
	"path/filepath"
	"sync"
	"testing"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// heard records the control state revisions that a node publishes after it starts.
type heard struct {
	mu        sync.Mutex
	revisions []uint64
	first     consensus.Change
}

func (h *heard) hear(c consensus.Change) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.revisions) == 0 {
		h.first = c
	}
	h.revisions = append(h.revisions, c.New.Revision())
}

// least returns the lowest published revision and the first state change. It waits for
// that change, because a state is readable shortly before the change callbacks run.
func (h *heard) least(b *bed) (uint64, consensus.Change) {
	b.t.Helper()
	testkit.Eventually(b.t, "a change is told of", func() error {
		h.mu.Lock()
		defer h.mu.Unlock()
		if len(h.revisions) == 0 {
			return errors.New("none is")
		}
		return nil
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.revisions[0], h.first
}

// A node that crashes after discarding its log, before the leader has resent it, must not publish
// an older state.
func TestACrashWhileTheLogIsFetchedAnewPublishesNothingOlder(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		last := b.nodes[2]
		for _, id := range []string{"a", "b", "c"} {
			b.nodes[0].propose(clustertest.PutTenant(id))
		}
		b.agree()
		announced := last.node.State().Revision()
		b.nodes[0].stop()
		b.nodes[1].stop()
		last.node.raft.FetchAnew(last.node.raft.Engine(), "a test says so")
		if got := last.node.State().Revision(); got < announced || last.node.fsm.Doubted() == "" { // the revision may be higher if the leader committed a change of its own
			t.Fatalf("revision %d, doubted %q: want what was there, in doubt", got, last.node.fsm.Doubted())
		}
		last.stop()

		var h heard
		b.adjust = func(n *Node, i int) {
			if i == 2 {
				n.OnChange(h.hear)
			}
		}
		last.last.Store(0) // the node restarts with an empty log and must not publish older revisions
		last.start()
		if got := last.node.State().Revision(); got != 0 {
			t.Errorf("it serves by revision %d before it has heard anything", got)
		}
		b.nodes[0].start()
		b.nodes[1].start()
		b.agree()
		b.nodes[0].propose(clustertest.PutTenant("d"))
		b.agree()
		least, first := h.least(b)
		if least < announced {
			t.Errorf("it published revision %d after it had announced %d", least, announced)
		}
		if !first.Keys.AllTenants || first.Old.Revision() != 0 || first.Old.TenantCount() != 0 {
			t.Errorf("the first change is from revision %d, of %+v: watchers miss what came before", first.Old.Revision(), first.Keys)
		}
	})
}

// A node that rejoins publishes no state from before its join, even after a restart.
func TestANodeThatJoinsAgainPublishesNoOldState(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{Name: "test", ReplicationFactor: 2})
		b.voters(3)
		leader := b.leader()
		i := 0
		if b.nodes[i] == leader {
			i = 1
		}
		n := b.nodes[i]
		n.rejoin(leader)
		b.agree()
		joined := n.node.State().Member(n.name).GetIncarnation()
		if floor, err := raftdir.ReadFloor(n.node.raft.Dir()); err != nil || floor < joined {
			t.Fatalf("floor %d, %v: want %d at least", floor, err, joined)
		}
		n.stop()
		if err := raftdir.Quarantine(filepath.Join(n.dir, "raft")); err != nil { // simulate a crash before the leader has sent the log
			t.Fatal(err)
		}
		var h heard
		b.adjust = func(node *Node, k int) {
			if k == i {
				node.OnChange(h.hear)
			}
		}
		n.last.Store(0)
		n.start()
		b.agree()
		if least, _ := h.least(b); least < joined {
			t.Errorf("it published revision %d, and joined again at %d", least, joined)
		}
	})
}
