package cluster

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func (n *bedNode) plan() *entry.RecoveryPlan {
	n.bed.t.Helper()
	p, err := n.node.RecoveryPlan(n.ctx())
	if err != nil {
		n.bed.t.Fatal(err)
	}
	return p
}

func (n *bedNode) recover() *entry.RecoverResult {
	n.bed.t.Helper()
	res, err := n.node.Recover(n.ctx(), entry.RecoverRequest{Confirm: n.node.State().Cluster().GetName(), Actor: "alice"})
	if err != nil {
		n.bed.t.Fatalf("recover on %s: %v", n.name, err)
	}
	return res
}

// nodeTokenText creates a join token and returns its plaintext.
func (n *bedNode) nodeTokenText() string {
	n.bed.t.Helper()
	ca, err := n.node.certs.Dir.CA()
	if err != nil {
		n.bed.t.Fatal(err)
	}
	res := &entry.InitResult{}
	tokens, err := res.AddTokens(ca, entry.InitRequest{JoinTokens: 1}, time.Now())
	if err != nil {
		n.bed.t.Fatal(err)
	}
	n.propose(&clusterpb.Command{Change: &clusterpb.Command_CreateToken{CreateToken: &clusterpb.CreateToken{Token: tokens[0]}}})
	return res.JoinTokens[0]
}

// rejoin discards the node's control state and joins the cluster again.
func (n *bedNode) rejoin(via *bedNode) {
	n.bed.t.Helper()
	err := n.node.Join(n.ctx(), entry.JoinRequest{Token: via.nodeTokenText(), Address: via.address, ResetControlState: true})
	if err != nil {
		n.bed.t.Fatalf("join of %s: %v", n.name, err)
	}
}

// Two of three nodes are lost, and the third continues alone with every acknowledged change. When
// the other two return they are refused, and then rejoin with their existing stores.
func TestAClusterIsRecoveredFromOneNode(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{Name: "test", ReplicationFactor: 3})
		b.voters(3)
		b.settled()
		n1, n2, n3 := b.nodes[0], b.nodes[1], b.nodes[2]
		n1.reaches("n1", "n2", "n3")
		if p := n3.plan(); !strings.Contains(p.Refusal, "the cluster has a leader") || p.Loss != "nothing: every member is reachable" {
			t.Errorf("with a leader: %+v", p)
		}
		n1.propose(clustertest.PutTenant("kept"))
		b.agree()
		before := n3.node.State()
		n1.stop()
		n2.stop()
		testkit.Eventually(t, "nobody leads", func() error { return asError(n3.plan().Refusal) })
		why := "it differed"
		n3.node.fsm.Doubt(why)
		if _, err := n3.node.Recover(n3.ctx(), entry.RecoverRequest{Confirm: "test"}); err == nil || !strings.Contains(err.Error(), "is incomplete") {
			t.Errorf("recovered with a part of the log: %v", err)
		}
		n3.node.fsm.Doubt("")
		p := n3.plan()
		if p.Newest != "n3" || !strings.Contains(p.Loss, "known only to n1, n2; no samples") || p.Members[0].Answers || p.Members[0].Why == "" {
			t.Errorf("plan %+v", p)
		}
		if _, err := n3.node.Recover(n3.ctx(), entry.RecoverRequest{Confirm: "prod"}); err == nil || !strings.Contains(err.Error(), "--confirm test") {
			t.Errorf("recovered without confirmation: %v", err)
		}

		res := n3.recover()
		if res.Incarnation != 2 || strings.Join(res.Rejoin, " ") != "n1 n2" || !strings.HasPrefix(filepath.Base(res.Backup), "raft.bak-") {
			t.Errorf("result %+v", res)
		}
		if remains, err := raftdir.OpenStopped(n3.dir); err == nil {
			remains.Close()
			t.Error("the store is not open")
		}
		if _, err := os.Stat(filepath.Join(res.Backup, "raft.db")); err != nil {
			t.Error(err)
		}
		st := n3.node.State()
		switch {
		case st.Tenant("kept").GetIncarnation() != before.Tenant("kept").GetIncarnation():
			t.Error("a tenant is lost")
		case !st.LostHistory(before.Revision() + 100), st.LostHistory(before.Tenant("kept").GetIncarnation()), st.LostHistory(st.Revision()):
			t.Errorf("lost history %v", st.Cluster().GetLostHistory())
		case st.Lost(ring.Store(st.Member("n1").GetStore())):
			t.Error("the store of n1 is given up")
		}
		n3.propose(clustertest.PutTenant("new"))

		// The cluster's incarnation number, which the recovery increased, survives a restart.
		n3.restart()
		testkit.Eventually(t, "n3 leads after a restart", func() error {
			if l, _ := n3.node.Leader(); l != "n3" {
				return errors.New("leader " + l)
			}
			return nil
		})
		if got := n3.node.State().Cluster().GetIncarnation(); got != 2 {
			t.Errorf("incarnation %d after a restart", got)
		}

		n1.start()
		n2.start()
		for _, n := range []*bedNode{n1, n2} {
			m := n3.node.State().Member(n.name)
			creds := n.node.Credentials()
			if err := n3.node.members.Authorize(n.name, creds.Identity.Incarnation, m.GetKeyHash()); err == nil {
				t.Errorf("%s is let in with what it had", n.name)
			}
			n.rejoin(n3)
		}
		b.agree()
		b.voters(3)
		n3.reaches("n1", "n2", "n3")
		st = n1.node.State()
		for _, name := range []string{"n1", "n2", "n3"} {
			if was, is := before.Member(name).GetStore(), st.Member(name).GetStore(); was != is {
				t.Errorf("%s had store %d and has %d", name, was, is)
			}
		}
		b.settled()
		for _, n := range []*bedNode{n1, n2} {
			if found, _ := filepath.Glob(filepath.Join(n.dir, "raft.bak-*", "raft.db")); len(found) != 1 {
				t.Errorf("%s keeps %v", n.name, found)
			}
			if found, _ := filepath.Glob(filepath.Join(n.dir, "raft.bak-*", "pki", "ca*.key")); len(found) != 0 {
				t.Errorf("%s keeps a CA's key where nobody takes it away: %v", n.name, found)
			}
		}
		// The rejoined nodes have new Raft server IDs, which survive a restart.
		n1.restart()
		b.agree()
		b.voters(3)
	})
}

// A voter in a healthy cluster may discard its control state. Its old Raft server loses its vote
// before the new server starts.
func TestAVoterJoinsAgain(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{Name: "test", ReplicationFactor: 2})
		b.voters(3)
		leader := b.leader()
		n := b.nodes[0]
		if n == leader {
			n = b.nodes[1]
		}
		before := n.node.State().Member(n.name)
		n.rejoin(leader)
		b.agree()
		b.voters(3)
		after := n.node.State().Member(n.name)
		if after.GetStore() != before.GetStore() || after.GetIncarnation() <= before.GetIncarnation() || after.GetServer() == 0 {
			t.Errorf("member %v, it was %v", after, before)
		}
		for _, s := range leader.node.raft.Engine().Raft.GetConfiguration().Configuration().Servers {
			if raftdir.NodeName(s.ID) == n.name && s.ID != raftdir.ServerIDOf(n.node.State(), after) {
				t.Errorf("the server %s is still there", s.ID)
			}
		}

		// While the third node is down, the reset is refused because the quorum needs this voter.
		third := b.nodes[slices.IndexFunc(b.nodes, func(x *bedNode) bool { return x != n && x != leader })]
		third.stop()
		err := n.node.Join(n.ctx(), entry.JoinRequest{Token: leader.nodeTokenText(), Address: leader.address, ResetControlState: true})
		var refused *state.RefusedError
		if !errors.As(err, &refused) || !strings.Contains(err.Error(), "first start "+third.name) {
			t.Fatalf("it gave up a vote that the cluster needs: %v", err)
		}
		n.propose(clustertest.PutTenant("later"))
		third.start()
		b.voters(3)
		testkit.Eventually(t, "it may join again", func() error {
			if err := n.node.Join(n.ctx(), entry.JoinRequest{Token: leader.nodeTokenText(), Address: leader.address, ResetControlState: true}); err != nil {
				return err
			}
			return nil
		})
	})
}

func TestARecoveryIsRefusedIfAnotherNodeHasANewerState(t *testing.T) {
	row := func(node string, here, answers bool, incarnation, term, index uint64) entry.Survivor {
		return entry.Survivor{Node: node, Voter: true, Here: here, Answers: answers, Incarnation: incarnation, LastTerm: term, LastIndex: index}
	}
	for want, members := range map[string][]entry.Survivor{
		"":                                     {row("n1", false, false, 0, 0, 0), row("n2", false, false, 0, 0, 0), row("n3", true, true, 1, 7, 41)},
		"2 of 3 voters are reachable (n2, n3)": {row("n1", false, false, 0, 0, 0), row("n2", false, true, 1, 7, 40), row("n3", true, true, 1, 7, 41)},
		"n4 has a newer control state (term/index 7/42, this node has 7/41): recover there": {
			row("n1", false, false, 0, 0, 0), row("n2", false, false, 0, 0, 0), row("n3", true, true, 1, 7, 41),
			{Node: "n4", Answers: true, Incarnation: 1, LastTerm: 7, LastIndex: 42},
		},
		"n2 already has incarnation 2 of the cluster": {row("n1", false, false, 0, 0, 0), row("n2", false, true, 2, 3, 1<<20), row("n3", true, true, 1, 7, 41)},
	} {
		p := &entry.RecoveryPlan{Node: "n3", Members: members}
		p.Judge()
		if !strings.Contains(p.Refusal, want) || want == "" && p.Refusal != "" {
			t.Errorf("refused with %q, want %q", p.Refusal, want)
		}
	}
}

// The cluster is recreated after losing everything except a snapshot and one node's samples.
func TestAClusterIsCreatedFromASnapshot(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{Name: "test", ReplicationFactor: 3})
		b.settled()
		n1, n2 := b.nodes[0], b.nodes[1]
		n1.propose(clustertest.PutTenant("kept"))
		alice := sha256.Sum256([]byte("alice"))
		n1.propose(&clusterpb.Command{Change: &clusterpb.Command_CreateToken{CreateToken: &clusterpb.CreateToken{
			Token: &clusterpb.Token{Id: "alice", Role: clusterpb.TokenRole_ROLE_ADMIN, Hash: alice[:]},
		}}})
		b.agree()
		var file bytes.Buffer
		if _, err := n1.node.WriteSnapshot(n1.ctx(), &file, true); err != nil {
			t.Fatal(err)
		}
		a, err := state.ReadArchive(&file)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n1.node.Init(n1.ctx(), entry.InitRequest{FromSnapshot: a}); !errors.Is(err, entry.ErrExists) {
			t.Errorf("a member creates a cluster: %v", err)
		}
		for _, n := range b.nodes {
			n.stop()
		}

		n4 := b.add("n4")
		made := n4.init(entry.InitRequest{FromSnapshot: a})
		st := n4.node.State()
		switch c := st.Cluster(); {
		case c.GetName() != "test" || c.GetId() != a.Header.ID || c.GetIncarnation() != 2 || made.Name != "test" || len(made.JoinTokens) != 2:
			t.Errorf("cluster %v, %v", c, made)
		case len(st.Members()) != 1 || st.Removed("n2") == nil:
			t.Errorf("members %v", st.Members())
		case st.Tenant("kept").GetIncarnation() != a.State.Tenant("kept").GetIncarnation():
			t.Error("the tenant is another one now")
		case st.Token("alice") == nil || st.TokenByHash(alice[:]) == nil:
			t.Error("people's tokens are lost")
		case st.Ring(state.DefaultRing).BelowQuorum() != 64:
			t.Errorf("%d slots are below their quorum", st.Ring(state.DefaultRing).BelowQuorum())
		}

		// The old n2 returns with its samples; n3 never returns.
		n2.start()
		token := func(i int) entry.JoinRequest {
			return entry.JoinRequest{Token: made.JoinTokens[i], Address: n4.address}
		}
		if err := n2.node.Join(n2.ctx(), token(0)); !errors.Is(err, entry.ErrExists) || !strings.Contains(err.Error(), "--reset-control-state") {
			t.Errorf("joined with control state of before: %v", err)
		}
		again := token(0)
		again.ResetControlState = true
		if err := n2.node.Join(n2.ctx(), again); err != nil {
			t.Fatal(err)
		}
		n5 := b.add("n5")
		if err := n5.node.Join(n5.ctx(), token(1)); err != nil {
			t.Fatal(err)
		}
		b.agree()
		b.settled()
		if got, want := n4.node.State().Member("n2").GetStore(), a.State.Member("n2").GetStore(); got != want {
			t.Errorf("n2 has store %d, it was %d", got, want)
		}
		if old := n4.node.State().Store(ring.Store(a.State.Member("n3").GetStore())); old.GetAwaited() == 0 || old.GetLost() != 0 {
			t.Errorf("the store of n3 is %v", old)
		}
	})
}

// A node without a current state accepts only the members from its join response. The state from
// its earlier membership would admit nodes that are no longer in the cluster.
func TestANodeWithoutStateLetsInTheMembersOfItsJoin(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n := b.add("n1").node
		if err := os.MkdirAll(n.raft.Dir(), 0o700); err != nil {
			t.Fatal(err)
		}
		n.fsm.Begin(state.EmptyState(), &raftdir.Store{Floor: 10})
		if err := n.members.Joined([]*clusterpb.Member{{Name: "n2", Incarnation: 5, Address: "127.0.0.1:1"}}); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			name        string
			incarnation uint64
			want        bool
		}{{"n2", 5, true}, {"n2", 4, false}, {"n3", 5, false}, {"n2", 11, true}, {"n3", 11, true}} {
			if err := n.members.Authorize(c.name, c.incarnation, nil); (err == nil) != c.want {
				t.Errorf("%s, incarnation %d: %v", c.name, c.incarnation, err)
			}
		}
		if _, ok := n.AddressOf("n3"); ok {
			t.Error("it would call a node that the join has not named")
		}
	})
}

// A cluster is recreated from a snapshot, admits a node, and is lost before the node receives the
// control state. When the cluster is recreated a second time, the node can reset and join it.
func TestAResetCanBeRepeated(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(2, entry.InitRequest{Name: "test", ReplicationFactor: 2})
		b.settled()
		n1, n2 := b.nodes[0], b.nodes[1]
		var file bytes.Buffer
		if _, err := n1.node.WriteSnapshot(n1.ctx(), &file, true); err != nil {
			t.Fatal(err)
		}
		a, err := state.ReadArchive(&file)
		if err != nil {
			t.Fatal(err)
		}
		n1.stop()
		n2.stop()

		join := func(via *bedNode, made *entry.InitResult) entry.JoinRequest {
			return entry.JoinRequest{Token: made.JoinTokens[0], Address: via.address, ResetControlState: true}
		}
		n3 := b.add("n3")
		r := join(n3, n3.init(entry.InitRequest{FromSnapshot: a}))
		n2.start()
		token, err := pki.ParseClusterToken(r.Token)
		if err != nil {
			t.Fatal(err)
		}
		before := n2.node.Credentials().CAs.Fingerprint()
		if err := n2.node.Formation.Enter(n2.ctx(), r, token); err != nil {
			t.Fatal(err)
		}
		n2.node.certs.TrustCommittedCAs()
		if n2.node.Credentials().CAs.Has(before) {
			t.Error("it believes the nodes that it has left")
		}
		n3.stop()
		n2.stop()
		if err := raftdir.Quarantine(filepath.Join(n2.dir, "raft")); err != nil { // discard any state that the node has received
			t.Fatal(err)
		}
		n2.last.Store(0)
		n4 := b.add("n4")
		r = join(n4, n4.init(entry.InitRequest{FromSnapshot: a}))
		n2.start()
		if err := n2.node.Join(n2.ctx(), r); err != nil {
			t.Fatal(err)
		}
		b.agree()
	})
}
