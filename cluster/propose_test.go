package cluster

import (
	"bytes"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// A retried request gets its original response, even if the leader's disk has filled up meanwhile.
func TestARepeatedRequestGetsItsFirstAnswer(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		var left atomic.Int64
		left.Store(1 << 30)
		b.adjust = func(n *Node, _ int) {
			n.disk.FreeBytes = func(string) (int64, error) { return left.Load(), nil }
		}
		n := b.cluster(1, entry.InitRequest{})[0]
		cmd := clustertest.PutTenant("a")
		cmd.RequestId = bytes.Repeat([]byte{7}, state.RequestIDLen)
		made := n.propose(cmd)
		left.Store(consensus.FullBytes - 1)
		if again := n.propose(cmd); again.GetRevision() != made.GetRevision() || again.GetVersion() != made.GetVersion() {
			t.Errorf("answered %v, then %v", made, again)
		}
		answer, err := n.node.Propose(n.ctx(), clustertest.PutTenant("b"))
		if err != nil || answer.GetRefusal().GetKind() != clusterpb.Refusal_LIMIT {
			t.Errorf("a new request: %v, %v", answer, err)
		}
	})
}

// The leader logs a follower's change, replicates it to another node, and hangs before responding.
// The follower retries with the next leader, and the change is applied exactly once.
func TestAChangeDoesNotWaitForALeaderThatHangs(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Ask = time.Hour // use a long request timeout, so that only a leader change can end the forwarded call
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		old := b.leader()
		var others []*bedNode
		for _, n := range b.nodes {
			if n != old {
				others = append(others, n)
			}
		}
		asked, next := others[0], others[1]

		// Hang the leader with a state change callback that blocks, which delays every later
		// change.
		hung, release := atomic.Bool{}, make(chan struct{})
		old.node.OnChange(func(c consensus.Change) {
			if c.New.Tenant("one") != nil {
				hung.Store(true)
				<-release
			}
		})
		defer close(release)
		answered := make(chan error, 1)
		go func() {
			_, err := asked.node.Propose(t.Context(), clustertest.PutTenant("one"))
			answered <- err
		}()
		testkit.Eventually(t, "the leader hangs", func() error {
			if !hung.Load() {
				return errors.New("it does not")
			}
			return nil
		})
		if err := old.node.TransferLeadership(old.ctx(), next.name); err != nil {
			t.Fatal(err)
		}
		old.followsOnly()
		var err error
		testkit.Eventually(t, "the change is answered while the former leader hangs", func() error {
			select {
			case err = <-answered:
				return nil
			default:
				return errors.New("no answer")
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		made := 0
		for _, e := range next.node.State().Events(0) {
			if e.GetAction() == "tenant created" {
				made++
			}
		}
		if made != 1 {
			t.Errorf("the tenant was created %d times", made)
		}
	})
}
