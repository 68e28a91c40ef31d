package cluster

import (
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/leader"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// Changes get the median time even though the clock of the leader, n1, is two days ahead of the
// other members' clocks.
func TestChangesAreStampedWithTheMedianClock(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		const ahead = 48 * time.Hour
		b.skew = map[string]time.Duration{"n2": -ahead, "n3": -ahead}
		nodes := b.cluster(3, entry.InitRequest{})
		testkit.Eventually(t, "n1 knows that its clock is wrong", func() error {
			if d := nodes[0].node.ClockOffset(); d < ahead-time.Minute {
				return fmt.Errorf("it takes itself to be %v off", d)
			}
			return nil
		})
		// According to n1's clock, this token expired yesterday.
		common := time.Now().Add(-ahead)
		made := nodes[0].propose(clustertest.CreateToken("soon-over", common.Add(time.Hour).UnixMilli()))
		at := time.UnixMilli(nodes[0].node.State().Event(made.GetRevision()).GetTimeMs())
		if off := at.Sub(common); off.Abs() > time.Minute {
			t.Errorf("a change is stamped %v off the cluster's time", off)
		}
		testkit.Eventually(t, "a node with a right clock leads", func() error {
			if l := b.leader(); l != nodes[0] {
				return nil
			}
			return errors.New("n1 leads still")
		})
		if err := b.leader().node.TransferLeadership(nodes[0].ctx(), "n1"); err == nil {
			t.Error("n1 is given leadership back")
		}
		if nodes[0].node.State().Token("soon-over") == nil {
			t.Error("the token was forgotten")
		}
	})
}

// A new leader recomputes its clock offset, because the previous leader's clock may have been
// wrong.
func TestANewLeaderComparesItsClockAnew(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		leading := b.leader()
		testkit.Eventually(t, "it hears all", func() error {
			if leading.node.clock.IsSure() {
				return nil
			}
			return errors.New("not yet")
		})
		leading.node.clock.Hear(&clusterpb.HeartbeatResponse{ClockMs: time.Now().Add(48 * time.Hour).UnixMilli()}, time.Now(), 0)
		if err := leader.NewTerm(leading.node.tasks, leading.node.raft.Engine()).ResignIfClockWrong(leading.ctx()); err != nil {
			t.Error(err)
		}
		if off := leading.node.ClockOffset(); off.Abs() > time.Minute {
			t.Errorf("it judges its clock by an offset of %v", off)
		}
	})
}

// Nothing expires while the clocks of a two-node cluster disagree, because either could be wrong.
func TestNothingExpiresWhileClocksDiffer(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.StableFew = time.Hour // keep n1 the only voter, and thus the leader
		var ahead atomic.Int64
		b.adjust = func(n *Node, i int) {
			if i == 0 {
				n.cfg.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
				n.clock.Own = n.cfg.Clock
			}
		}
		leading := b.cluster(2, entry.InitRequest{})[0]
		leading.propose(clustertest.CreateToken("soon-over", time.Now().Add(time.Hour).UnixMilli()))
		testkit.Eventually(t, "the clocks agree", func() error {
			if leading.node.clock.IsSure() {
				return nil
			}
			return errors.New("they differ")
		})
		ahead.Store(int64(48 * time.Hour))
		testkit.Eventually(t, "the clocks differ", func() error {
			if leading.node.clock.IsSure() {
				return errors.New("they agree")
			}
			return nil
		})
		if err := leader.NewTerm(leading.node.tasks, leading.node.raft.Engine()).Expire(leading.ctx()); err != nil {
			t.Error(err)
		}
		if leading.node.State().Token("soon-over") == nil {
			t.Error("a token is forgotten that is over by the leader's clock only")
		}
	})
}

// A wrong clock is detected by the node itself and appears in its health on all nodes.
func TestAWrongClockIsSeen(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.skew = map[string]time.Duration{"n2": 40 * time.Second}
		nodes := b.cluster(3, entry.InitRequest{})
		near := func(d, want time.Duration) bool { return d > want-5*time.Second && d < want+5*time.Second }
		testkit.Eventually(t, "the clocks are compared", func() error {
			for _, n := range nodes {
				if d := n.node.ClockOffset(); !near(d, b.skew[n.name]) {
					return fmt.Errorf("%s takes itself to be %v off", n.name, d)
				}
				for _, h := range n.node.Health() {
					name := h.GetReport().GetNode()
					leading := b.leader().name
					if d := time.Duration(h.GetClockOffsetMs()) * time.Millisecond; !near(d, b.skew[name]-b.skew[leading]) {
						return fmt.Errorf("%s takes %s to be %v off", n.name, name, d)
					}
				}
			}
			return nil
		})
	})
}

// TestNoNodeDeletesOrSignsByAWrongClock makes each node's clock jump in turn, including the
// leader's.
func TestNoNodeDeletesOrSignsByAWrongClock(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		var ahead [3]atomic.Int64
		b.adjust = func(n *Node, i int) {
			n.cfg.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead[i].Load())) }
			n.clock.Own = n.cfg.Clock
		}
		nodes := b.cluster(3, entry.InitRequest{})
		b.voters(3)
		for i, wrong := range nodes {
			ahead[i].Store(int64(72 * time.Hour))
			since := time.Now()
			testkit.Eventually(t, "all nodes have a new cluster time", func() error {
				waits := ""
				for _, n := range nodes {
					if off := max(time.Until(n.node.DeletionTime()), time.Until(n.node.Time())); off > time.Minute {
						t.Fatalf("with a wrong clock on %s, the time of %s is %v ahead", wrong.name, n.name, off)
					}
					if n.node.DeletionTime().Before(since.Add(2 * b.timing.Report)) {
						waits = n.name + " has none"
					}
				}
				return asError(waits)
			})
			if err := wrong.node.RenewCertificate(wrong.ctx()); err != nil {
				t.Fatal(err)
			}
			if from := wrong.node.Credentials().Certificate.Leaf.NotBefore; from.After(time.Now()) {
				t.Errorf("the certificate of %s is valid from %v", wrong.name, from)
			}
			// Delay the heartbeat with the corrected clock, as on a busy machine. The test must
			// wait for it before it makes the next node's clock jump, or the leader would see two
			// wrong clocks of three.
			wrong.mute(5 * b.timing.Report)
			ahead[i].Store(0)
			testkit.Eventually(t, "the leader has heard the corrected clock", func() error {
				for _, h := range b.leader().node.Health() {
					if off := time.Duration(h.GetClockOffsetMs()) * time.Millisecond; off.Abs() > time.Minute {
						return fmt.Errorf("%s is %v off", h.GetReport().GetNode(), off)
					}
				}
				return nil
			})
		}
	})
}

// mute delays all of the node's outgoing traffic for the duration d.
func (n *bedNode) mute(d time.Duration) {
	w := testkit.WorldOf(n.bed.t)
	from, _, _ := net.SplitHostPort(n.address)
	for _, other := range n.bed.nodes {
		to, _, _ := net.SplitHostPort(other.address)
		w.Cut(from, to, true)
		time.AfterFunc(d, func() { w.Cut(from, to, false) })
	}
}
