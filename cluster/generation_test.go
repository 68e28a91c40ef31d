package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// samplesSince is a fake sample storage that records the start of each time range that the node
// declares as missing samples.
type samplesSince struct {
	mu   sync.Mutex
	gaps []time.Time
}

func (s *samplesSince) Report(r *clusterpb.Report) { r.Announced = r.GetApplied() }

func (s *samplesSince) DeclareGap(since, _ time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gaps = append(s.gaps, since)
	return nil
}

func (s *samplesSince) declared() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.gaps)
}

// threeVoters creates a cluster of three voters with n1 as the leader.
func threeVoters(b *bed) (n1, n2, n3 *bedNode) {
	b.t.Helper()
	b.cluster(3, entry.InitRequest{Name: "test", ReplicationFactor: 3})
	b.voters(3)
	b.settled()
	n1, n2, n3 = b.nodes[0], b.nodes[1], b.nodes[2]
	testkit.Eventually(b.t, "n1 leads", func() error {
		if b.leader() == n1 {
			return nil
		}
		_ = b.leader().node.TransferLeadership(n1.ctx(), "n1")
		return errors.New("another one does")
	})
	return n1, n2, n3
}

// remembered returns the generation (the counter that reveals rollbacks) that n has recorded for
// another member's data directory.
func (n *bedNode) remembered(of *bedNode) uint64 {
	return n.node.sightings.Directories.Known(of.name, time.Now()).GetGeneration()
}

// copied copies the node's data directory and waits until the given peers have seen a newer version
// of the directory, so that they would detect a rollback to the copy.
func (n *bedNode) copied(others ...*bedNode) string {
	n.bed.t.Helper()
	dir, then := clustertest.CopyDir(n.bed.t, n.dir), n.node.generation.Number()
	for _, other := range others {
		testkit.Eventually(n.bed.t, other.name+" knows that "+n.name+" has gone on", func() error {
			if got := other.remembered(n); got <= then {
				return fmt.Errorf("%d after %d", got, then)
			}
			return nil
		})
	}
	return dir
}

// putBack restarts a node with its data directory replaced by an earlier copy.
func (n *bedNode) putBack(dir string) {
	n.bed.t.Helper()
	n.stop()
	if err := os.RemoveAll(n.dir); err != nil {
		n.bed.t.Fatal(err)
	}
	if err := os.CopyFS(n.dir, os.DirFS(dir)); err != nil {
		n.bed.t.Fatal(err)
	}
	n.last.Store(0) // the rolled-back node has forgotten the newer revisions that it served
	n.start()
}

// changesNothing fails the test unless a proposal finds no leader for several election timeouts.
func (n *bedNode) changesNothing() {
	n.bed.t.Helper()
	ctx, cancel := context.WithTimeout(n.bed.t.Context(), 3*n.timing.Election)
	defer cancel()
	if _, err := n.node.Propose(ctx, clustertest.PutTenant("split")); !errors.Is(err, consensus.ErrNoLeader) {
		n.bed.t.Errorf("a change on %s: %v, want no leader", n.name, err)
	}
}

// clone returns a node on another host that uses a copy of this node's data directory.
func (n *bedNode) clone(dir string) *bedNode {
	return &bedNode{bed: n.bed, name: n.name, store: n.store, timing: n.timing, dir: dir, address: n.bed.address(9)}
}

func (n *bedNode) isRefused() error {
	if err := n.node.Dismissal(); err == nil || !strings.Contains(err.Error(), "refused as its copy") {
		return fmt.Errorf("its dismissal: %w", err)
	}
	return nil
}

// finds waits until the node knows the other node's current address.
func (n *bedNode) finds(other *bedNode) {
	n.bed.t.Helper()
	testkit.Eventually(n.bed.t, n.name+" finds "+other.name, func() error {
		if at, _ := n.node.AddressOf(other.name); at != other.address {
			return fmt.Errorf("it has the address %q", at)
		}
		return nil
	})
}

func (n *bedNode) isBack() error {
	if n.node.generation.WentBack() == "" {
		return errors.New("it does not know")
	}
	return nil
}

// A node whose data directory was rolled back is reported, records that it may be missing samples,
// and loses its vote. Once no process has used the newer directory for long enough, the node
// becomes a full member again.
func TestADirectoryThatWentBackIsNamedAndCaughtUp(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Silence = 8 * time.Second
		samples := &samplesSince{}
		b.adjust = func(n *Node, i int) {
			if i == 2 {
				n.cfg.Local = samples
			}
		}
		n1, n2, n3 := threeVoters(b)
		old := n3.copied(n1, n2)
		n1.propose(clustertest.PutTenant("new"))
		n3.putBack(old)
		testkit.Eventually(t, "n3 knows that it went back", n3.isBack)
		if samples.declared() == 0 {
			t.Error("n3 does not say that it lacks samples")
		}
		testkit.Eventually(t, "the leader names n3", func() error {
			for _, h := range n1.node.Health() {
				if h.GetReport().GetNode() == "n3" && strings.Contains(h.GetReport().GetGuards().GetWentBack(), "went back in time") && h.GetRole() == state.RoleNonVoter {
					return nil
				}
			}
			return errors.New(fmt.Sprint(n1.node.Health()))
		})
		b.agree()
		testkit.Eventually(t, "n3 takes its place again", func() error { return asError(n3.node.generation.WentBack()) })
		b.voters(3)
		n3.restart()
		b.agree()
		if why := n3.node.generation.WentBack(); why != "" {
			t.Error("after a restart: " + why)
		}
	})
}

// A change is stored only on a node that is down and on a node that was then rolled back. The two
// running nodes must not elect a leader, which would lose the change.
func TestTheVoteOfAnOldLogDoesNotCount(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n1, n2, n3 := threeVoters(b)
		old := n3.copied(n2)
		n2.stop()
		n1.propose(clustertest.PutTenant("acknowledged"))
		n1.stop()
		n3.putBack(old)
		n2.start()
		testkit.Eventually(t, "n3 knows that it went back", n3.isBack)
		n2.changesNothing()
		if text := fmt.Sprint(n2.node.noLeader()); !strings.Contains(text, "n3 went back in time") {
			t.Error(text)
		}
		if p := n2.plan(); p.Refusal != "" {
			t.Errorf("n2 cannot recover the cluster: %s", p.Refusal)
		}
		n1.start()
		b.agree()
		if n3.node.State().Tenant("acknowledged") == nil {
			t.Error("an acknowledged change is lost")
		}
	})
}

// A clone (a process on a copy of a node's data directory) that starts while the original node is
// running is refused, and stays refused when the original is down.
func TestACopyBesideItsOriginalIsRefused(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n1, n2, n3 := threeVoters(b)
		clone := n3.clone(clustertest.CopyDir(t, n3.dir))
		clone.start()
		defer clone.stop()
		testkit.Eventually(t, "the copy is refused", clone.isRefused)
		n3.stop()
		clone.restart()
		if err := clone.isRefused(); err != nil {
			t.Errorf("after a restart: %v", err)
		}
		n3.start()
		for _, n := range []*bedNode{n1, n2} {
			n.finds(n3)
		}
		n1.reaches("n1", "n2", "n3")
		if why := n3.node.generation.WentBack(); why != "" || n3.node.Dismissal() != nil {
			t.Errorf("the original: %s, %v", why, n3.node.Dismissal())
		}
	})
}

// A clone (a process on a copy of a node's data directory) that starts while the original is down
// acts as the node, and yields when the original returns. The original then records that it is
// missing the samples that the clone acknowledged.
func TestACopyGivesWayToItsOriginal(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		samples := &samplesSince{}
		b.adjust = func(n *Node, i int) {
			if i == 2 {
				n.cfg.Local = samples
			}
		}
		n1, n2, n3 := threeVoters(b)
		clone := n3.clone(n3.copied(n1, n2))
		n3.stop()
		clone.start()
		defer clone.stop()
		testkit.Eventually(t, "the copy is caught up", func() error { return asError(clone.node.Outdated()) })
		n1.reaches("n1", "n2", "n3")
		if samples.declared() != 0 {
			t.Error("the original lacks samples before the copy has taken any")
		}
		n3.start()
		testkit.Eventually(t, "the copy is refused", clone.isRefused)
		for _, n := range []*bedNode{n1, n2} {
			n.finds(n3)
		}
		n1.reaches("n1", "n2", "n3")
		b.voters(3)
		testkit.Eventually(t, "the original knows what it lacks", func() error {
			if samples.declared() == 0 {
				return errors.New("it does not")
			}
			return asError(n3.node.generation.WentBack())
		})
	})
}

// The only voter's data directory is replaced by an older copy. The voter learns of the rollback from
// the non-voter and then commits no changes.
func TestAnOnlyVoterThatWentBackDoesNotLead(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Stable, b.timing.StableFew = time.Hour, time.Hour // keep n2 a non-voter
		b.cluster(2, entry.InitRequest{Name: "test", ReplicationFactor: 2})
		n1, n2 := b.nodes[0], b.nodes[1]
		old := n1.copied(n2)
		n1.propose(clustertest.PutTenant("acknowledged"))
		b.agree()
		n1.putBack(old)
		testkit.Eventually(t, "n1 knows that it went back", n1.isBack)
		n1.changesNothing()
		if n2.node.State().Tenant("acknowledged") == nil {
			t.Fatal("an acknowledged change is lost")
		}
		n2.recover()
		n1.rejoin(n2)
		b.agree()
		if n1.node.State().Tenant("acknowledged") == nil || n1.node.generation.WentBack() != "" {
			t.Error("n1 is not whole again")
		}
	})
}
