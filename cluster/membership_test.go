package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestATokenLetsOneNodeInAndThatOneAgain(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n1 := b.add("n1")
		tokens := n1.init(entry.InitRequest{Slots: 64}).JoinTokens
		n2, n3 := b.add("n2"), b.add("n3")
		n2.join(tokens[0], n1)
		n2.join(tokens[0], n1) // repeating a join is a no-op
		n2.restart()
		n2.join(tokens[0], n1)

		var refused *state.RefusedError
		err := n3.node.Join(n3.ctx(), entry.JoinRequest{Token: tokens[0], Address: n1.address})
		if !errors.As(err, &refused) || refused.Refusal.GetKind() != clusterpb.Refusal_DENIED || !strings.Contains(err.Error(), "n2") {
			t.Errorf("n3 with the token of n2: %v, want DENIED, naming n2", err)
		}
		unknown, err := pki.NewToken(n1.node.Credentials().CAs.Fingerprint())
		if err != nil {
			t.Fatal(err)
		}
		err = n3.node.Join(n3.ctx(), entry.JoinRequest{Token: unknown.Text(), Address: n1.address})
		if !errors.As(err, &refused) || refused.Refusal.GetKind() != clusterpb.Refusal_DENIED {
			t.Errorf("n3 with a token that nobody made: %v, want DENIED", err)
		}
		if n1.node.State().Member("n3") != nil {
			t.Error("a refused node is a member")
		}
		// Join through a follower that does not have the CA's key.
		n3.join(tokens[1], n2)
		b.agree()
		if err := n3.node.Join(n3.ctx(), entry.JoinRequest{Token: otherCluster(t), Address: n1.address}); !errors.Is(err, entry.ErrExists) {
			t.Errorf("a member with another cluster's token: %v, want ErrExists", err)
		}
	})
}

// otherCluster returns a token from an unrelated cluster.
func otherCluster(t *testing.T) string {
	t.Helper()
	ca, err := pki.NewCA("c0ffee", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	token, err := pki.NewToken(ca.Fingerprint())
	if err != nil {
		t.Fatal(err)
	}
	return token.Text()
}

func TestATokenOfAnotherClusterIsNotSent(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n1 := b.add("n1")
		n1.init(entry.InitRequest{Slots: 64})
		n2 := b.add("n2")
		err := n2.node.Join(n2.ctx(), entry.JoinRequest{Token: otherCluster(t), Address: n1.address})
		if _, ok := errors.AsType[*door.MismatchError](err); !ok {
			t.Errorf("join with another cluster's token: %v, want a mismatch of CAs", err)
		}
	})
}

func TestANodeThatCannotBeReachedIsNoMember(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n1 := b.add("n1")
		tokens := n1.init(entry.InitRequest{Slots: 64}).JoinTokens
		n2 := b.add("n2")
		n2.node.cfg.Advertise = func() string { return freeAddress(t) }
		var refused *state.RefusedError
		err := n2.node.Join(n2.ctx(), entry.JoinRequest{Token: tokens[0], Address: n1.address})
		if !errors.As(err, &refused) || refused.Refusal.GetField() != "address" || !strings.Contains(err.Error(), "n2 has reached n1, but n1 cannot reach n2 back at") ||
			!strings.Contains(err.Error(), "refused") || !strings.Contains(err.Error(), "--advertise-address") {
			t.Fatalf("join at a closed port: %v, want a refusal of the address", err)
		}
		// Advertising the port of another joining node, or of an unrelated server, is refused.
		n3 := b.add("n3")
		for address, says := range map[string]string{n3.address: "closed during the handshake", stranger(t): "refused"} {
			n2.node.cfg.Advertise = func() string { return address }
			err = n2.node.Join(n2.ctx(), entry.JoinRequest{Token: tokens[0], Address: n1.address})
			if !errors.As(err, &refused) || refused.Refusal.GetField() != "address" || !strings.Contains(err.Error(), says) && says != "refused" {
				t.Fatalf("join at somebody's address: %v, want a refusal of the address", err)
			}
		}
		err = n2.node.Join(n2.ctx(), entry.JoinRequest{Token: tokens[0], Address: freeAddress(t)})
		if err == nil || !strings.Contains(err.Error(), "n2 cannot reach the member at") || !strings.Contains(err.Error(), "refused") {
			t.Fatalf("join through a closed port: %v", err)
		}
		n2.node.cfg.Advertise = func() string { return n1.address }
		err = n2.node.Join(n2.ctx(), entry.JoinRequest{Token: tokens[0], Address: n1.address})
		if !errors.As(err, &refused) || refused.Refusal.GetField() != "address" {
			t.Fatalf("join at another's address: %v, want a refusal of the address", err)
		}
		if n1.node.State().Member("n2") != nil || len(n1.node.raft.Engine().Raft.GetConfiguration().Configuration().Servers) != 1 {
			t.Error("a node that cannot be reached left a trace")
		}
		n2.node.cfg.Advertise = func() string { return n2.address }
		n2.join(tokens[0], n1)
	})
}

// stranger returns the address of a server that is not a member port.
func stranger(t *testing.T) string {
	t.Helper()
	return testkit.NewServer(t, http.NotFoundHandler()).Listener.Addr().String()
}

func TestARemovedNodeIsRefusedByName(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(4, entry.InitRequest{})
		b.settled()
		b.voters(3)
		b.agree()
		victim := b.nodes[3]
		if victim == b.leader() {
			victim = b.nodes[2]
		}
		others := slices.DeleteFunc(slices.Clone(nodes), func(n *bedNode) bool { return n == victim })
		store := others[0].node.State().Member(victim.name).GetStore()

		remove := &clusterpb.Command{Actor: "rosa", Change: &clusterpb.Command_RemoveMember{RemoveMember: &clusterpb.RemoveMember{Name: victim.name, Force: true}}}
		answer, err := others[0].node.Propose(others[0].ctx(), remove)
		if err != nil || answer.GetRefusal().GetKind() != clusterpb.Refusal_UNSAFE {
			t.Fatalf("removing a node that runs: %v, %v; want UNSAFE", answer, err)
		}
		victim.stop()
		testkit.Eventually(t, "the stopped node may be removed", func() error {
			answer, err := others[0].node.Propose(others[0].ctx(), remove)
			if err != nil {
				return err
			}
			return asError(answer.GetRefusal().GetMessage())
		})
		b.settled()
		b.agree()
		st := others[0].node.State()
		if st.Member(victim.name) != nil || !st.Lost(ring.Store(store)) || st.Removed(victim.name) == nil {
			t.Error("the node is not removed")
		}
		testkit.Eventually(t, "raft has forgotten the node", func() error {
			for _, s := range b.leader().node.raft.Engine().Raft.GetConfiguration().Configuration().Servers {
				if raftdir.NodeName(s.ID) == victim.name {
					return asError(string(s.ID))
				}
			}
			return nil
		})
		b.voters(3)

		victim.start()
		id := victim.node.Credentials().Identity
		keyHash := victim.node.Credentials().KeyHash()
		gone := st.Removed(victim.name)
		want := fmt.Sprintf("node %s was removed at revision %d on %s, by rosa", victim.name, gone.GetRevision(), time.UnixMilli(gone.GetTimeMs()).UTC().Format(time.RFC3339))
		for _, n := range others {
			if err := n.node.members.Authorize(id.Name, id.Incarnation, keyHash); err == nil || err.Error() != want {
				t.Errorf("%s about the removed node: %v, want %q", n.name, err, want)
			}
			caller := door.New(door.Config{Addresses: func(string) (string, bool) { return n.address, true }})
			caller.SetIdentity(victim.node.Credentials())
			conn, err := caller.DialServer(victim.ctx(), door.ProtocolRaft, n.name, "")
			if err == nil {
				// In TLS 1.3 the client finishes the handshake first, so the refusal surfaces on
				// the first read.
				_, err = conn.Read(make([]byte, 1))
				_ = conn.Close()
			}
			caller.Close()
			if err == nil {
				t.Errorf("%s lets the removed node in", n.name)
			}
		}
		others[1].propose(clustertest.PutTenant("goes-on"))
		out := func() *state.DismissedError {
			t.Helper()
			var e *state.DismissedError
			testkit.Eventually(t, "the removed node hears of it", func() error {
				if !errors.As(victim.node.Dismissal(), &e) {
					return errors.New("it takes part")
				}
				return nil
			})
			return e
		}
		said := fmt.Sprintf("%s was removed from cluster %s by force at revision %d on %s, by rosa",
			victim.name, st.Cluster().GetName(), gone.GetRevision(), time.UnixMilli(gone.GetTimeMs()).UTC().Format(time.RFC3339))
		if e := out(); e.Error() != said || !strings.Contains(e.Remedy(), "data directory away") {
			t.Errorf("it says %q, want %q", e, said)
		}
		if _, err := victim.node.Propose(victim.ctx(), clustertest.PutTenant("x")); err == nil || err.Error() != said {
			t.Errorf("a change on it: %v", err)
		}
		if _, err := victim.node.Barrier(victim.ctx()); err == nil || err.Error() != said {
			t.Errorf("a read on it: %v", err)
		}
		// The removed node remembers its removal after a restart, even if it cannot reach any peer.
		for _, n := range others {
			n.stop()
		}
		victim.restart()
		if e := out(); e.Error() != said {
			t.Errorf("after a restart it says %q, want %q", e, said)
		}
	})
}

func TestANodeMayMove(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(3, entry.InitRequest{})
		b.voters(3)
		b.agree()
		for _, n := range nodes {
			n.stop()
			n.address = b.address(100 + slices.Index(nodes, n))
			n.start()
			testkit.Eventually(t, "the new address of "+n.name, func() error {
				for _, other := range nodes {
					if got := other.node.State().Member(n.name).GetAddress(); got != n.address {
						return fmt.Errorf("%s has %s, want %s", other.name, got, n.address)
					}
				}
				return nil
			})
			nodes[0].propose(clustertest.PutTenant("moved-" + n.name))
		}
		b.agree()
	})
}

// All three nodes change their addresses at once. Two get a hint with one node's new address, as
// from --join, and the nodes exchange the remaining addresses.
func TestAllNodesMoveAtOnce(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(3, entry.InitRequest{})
		b.voters(3)
		b.agree()
		for _, n := range nodes {
			n.stop()
		}
		for i, n := range nodes {
			n.address = b.address(100 + i)
			if i > 0 {
				n.hints = []string{nodes[0].address}
			}
			n.start()
		}
		b.leader()
		nodes[2].propose(clustertest.PutTenant("moved"))
		testkit.Eventually(t, "the new addresses are committed", func() error {
			for _, n := range nodes {
				for _, other := range nodes {
					if got := other.node.State().Member(n.name).GetAddress(); got != n.address {
						return fmt.Errorf("%s has %s for %s, want %s", other.name, got, n.name, n.address)
					}
				}
			}
			return nil
		})
		// After another restart, the nodes find each other at the saved addresses without hints.
		for _, n := range nodes {
			n.stop()
			n.hints = nil
		}
		for _, n := range nodes {
			n.start()
		}
		b.leader()
		nodes[1].propose(clustertest.PutTenant("there-again"))
	})
}

// A dead voter is replaced by another node. When it returns, the cluster has enough voters and the
// set of voters does not change again.
func TestADeadVoterIsReplacedAndComesBackInPeace(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Spare = 2 * time.Second
		nodes := b.cluster(5, entry.InitRequest{})
		b.voters(3)
		votes := func() string {
			var names []string
			for name, role := range b.leader().node.raft.Engine().Roles() {
				if role != state.RoleNonVoter {
					names = append(names, name)
				}
			}
			slices.Sort(names)
			return strings.Join(names, " ")
		}
		before := votes()
		i := slices.IndexFunc(nodes, func(n *bedNode) bool { return n != b.leader() && strings.Contains(before, n.name) })
		dead := nodes[i]
		dead.stop()
		var after string
		testkit.Eventually(t, "another has its vote", func() error {
			after = votes()
			if len(strings.Fields(after)) != 3 || strings.Contains(after, dead.name) {
				return asError(after)
			}
			return nil
		})
		dead.start()
		testkit.Eventually(t, "it is heard again, long enough for a vote", func() error {
			l := b.leader().node
			c, ok := l.contacts.Copy().Of(l.State().Member(dead.name))
			if !ok || time.Since(c.Heard) > l.cfg.Timing.Fresh || time.Since(c.Since) < 2*l.cfg.Timing.Stable {
				return fmt.Errorf("heard %v ago, since %v", time.Since(c.Heard), time.Since(c.Since))
			}
			return nil
		})
		for range 3 { // trigger several rounds of the leader's tasks
			nodes[i].propose(clustertest.PutTenant("x"))
		}
		if got := votes(); got != after {
			t.Errorf("votes of %s before, %s after, %s now: who comes back takes no vote away", before, after, got)
		}
	})
}

func TestAnEmptyDirectoryReplacesANode(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(3, entry.InitRequest{JoinTokens: 4})
		b.settled()
		b.voters(3)
		leader := b.leader()
		lost := nodes[2]
		if lost == leader {
			lost = nodes[1]
		}
		tok, cmd := newNodeToken(t, leader.node)
		leader.propose(cmd)
		// A second server with the same name cannot replace the node while it is live.
		twin := b.add(lost.name)
		var refused *state.RefusedError
		err := twin.node.Join(twin.ctx(), entry.JoinRequest{Token: tok, Address: leader.address, Replace: true})
		for err != nil && strings.Contains(err.Error(), "was just elected") { // a new leader does not know yet whether the node is live
			<-time.After(100 * time.Millisecond)
			err = twin.node.Join(twin.ctx(), entry.JoinRequest{Token: tok, Address: leader.address, Replace: true})
		}
		if !errors.As(err, &refused) || refused.Refusal.GetKind() != clusterpb.Refusal_UNSAFE || !strings.Contains(err.Error(), "live since") {
			t.Fatalf("replacing a node that answers: %v, want UNSAFE", err)
		}
		twin.stop()
		old := lost.dir
		oldStore, oldServer := lost.store, raftdir.ServerIDOf(leader.node.State(), leader.node.State().Member(lost.name))
		lost.stop()
		lost.dir = filepath.Join(t.TempDir(), "empty")
		lost.store = clustertest.StoreID(77)
		lost.last.Store(0)
		lost.start()
		err = lost.node.Join(lost.ctx(), entry.JoinRequest{Token: tok, Address: leader.address})
		if !errors.As(err, &refused) || refused.Refusal.GetKind() != clusterpb.Refusal_EXISTS || !strings.Contains(err.Error(), "muster cluster join --replace --token T") {
			t.Fatalf("an empty directory under a member's name: %v, want EXISTS", err)
		}
		if err := lost.node.Join(lost.ctx(), entry.JoinRequest{Token: tok, Address: leader.address, Replace: true}); err != nil {
			t.Fatal(err)
		}
		b.settled()
		b.voters(3)
		b.agree()
		for _, s := range b.leader().node.raft.Engine().Raft.GetConfiguration().Configuration().Servers {
			if s.ID == oldServer {
				t.Errorf("raft still counts %s", s.ID)
			}
		}
		// A node starts on the old data directory at another address. It learns that it was
		// replaced and stays out of the cluster.
		lost.stop()
		lost.dir, lost.store, lost.address = old, oldStore, b.address(200)
		lost.last.Store(0)
		lost.start()
		testkit.Eventually(t, "the old directory hears of it", func() error {
			var e *state.DismissedError
			if !errors.As(lost.node.Dismissal(), &e) {
				return errors.New("it takes part")
			}
			if e.Dismissal.GetKind() != clusterpb.Dismissal_REPLACED || !strings.Contains(e.Error(), "was replaced by another") {
				return e
			}
			return nil
		})
	})
}

func newNodeToken(t *testing.T, n *Node) (string, *clusterpb.Command) {
	t.Helper()
	token, err := pki.NewToken(n.Credentials().CAs.Fingerprint())
	if err != nil {
		t.Fatal(err)
	}
	return token.Text(), &clusterpb.Command{Change: &clusterpb.Command_CreateToken{CreateToken: &clusterpb.CreateToken{
		Token: &clusterpb.Token{
			Id: token.ID, Hash: token.Hash(), Role: clusterpb.TokenRole_ROLE_NODE,
			ExpiresMs: time.Now().Add(time.Hour).UnixMilli(),
		},
	}}}
}

// A rejoining node first replays old states in which an earlier member with its name was active.
// Join must not return because of them.
func TestANodeThatComesAgainWithANewDirectoryHasJoinedWhenItIsActive(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(3, entry.InitRequest{})
		b.voters(3)
		nodes[2].stop()
		testkit.Eventually(t, "n3 is removed", func() error {
			answer, err := b.leader().node.Propose(nodes[0].ctx(), &clusterpb.Command{Change: &clusterpb.Command_RemoveMember{RemoveMember: &clusterpb.RemoveMember{Name: "n3", Force: true}}})
			if err != nil {
				return err
			}
			return asError(answer.GetRefusal().GetMessage())
		})
		b.add("n3").join(nodes[0].nodeTokenText(), nodes[0])
		b.agree()
	})
}
