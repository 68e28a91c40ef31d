package consensus

import (
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestTransfersToAHungNodeDoNotStopTheLeader transfers leadership twice to a node whose disk has
// stalled, while the leader loses and regains leadership. The leader must accept changes again,
// because the transport's timeout bounds every call to a peer (hashicorp/raft#696).
func TestTransfersToAHungNodeDoNotStopTheLeader(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newRaftBed(t, "a", "b", "c")
		b.start(500*time.Millisecond, false)
		b.elect("a", "c")
		b.apply("a", "one")
		a, hung := b.nodes["a"].raft, b.nodes["b"]
		hung.disk.stall.Lock()
		resume := sync.OnceFunc(hung.disk.stall.Unlock)
		defer resume()      // unblock the stalled disk at the end, or Raft could not shut down after a test failure
		b.apply("a", "two") // this commits without the hung node, because nodes a and c form a quorum
		for range 2 {
			if err := b.nodes["a"].trans.transfer("b").Error(); err == nil {
				t.Fatal("leadership went to a node that hangs")
			}
		}
		testkit.Until(t, "the leader takes changes beside the hung node, whoever it is", func() bool { return b.applyAnywhere("three") })

		for _, name := range []string{"b", "c"} {
			b.nodes["a"].trans.cut.Store(raft.ServerID(name), true)
			b.nodes[name].trans.cut.Store(raft.ServerID("a"), true)
		}
		testkit.Until(t, "a leads no more", func() bool { return a.State() != raft.Leader })
		resume()
		for _, n := range b.nodes {
			n.trans.cut.Clear()
		}
		testkit.Until(t, "a leads again and takes a change", func() bool {
			for name, n := range b.nodes {
				if name != "a" && n.raft.State() == raft.Leader {
					_ = n.trans.transfer("a").Error()
				}
			}
			return a.State() == raft.Leader && a.Apply([]byte("four"), time.Second).Error() == nil
		})
		for name, n := range b.nodes {
			testkit.Until(t, name+" applied four", func() bool { return n.fsm.has("four") })
		}
	})
}
