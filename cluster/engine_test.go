package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestASnapshotIsTakenRightAfterAMembershipChange(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(2, entry.InitRequest{})
		b.voters(2)
		leader := b.leader()
		if _, err := leader.node.Barrier(leader.ctx()); err != nil {
			t.Fatal(err)
		}
		if err := leader.node.raft.Engine().Raft.Snapshot().Error(); err != nil {
			t.Errorf("snapshot after a membership change: %v", err)
		}
	})
}

func TestASnapshotIsTakenRightAfterARestart(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(1, entry.InitRequest{})
		only := b.leader()
		only.propose(clustertest.PutTenant("a"))
		only.restart()
		only = b.leader()
		if _, err := only.node.Barrier(only.ctx()); err != nil {
			t.Fatal(err)
		}
		if err := only.node.raft.Engine().Raft.Snapshot().Error(); err != nil {
			t.Errorf("snapshot after a restart: %v", err)
		}
		only.propose(clustertest.PutTenant("b"))
		want := only.node.State()
		only.restart()
		if st := only.node.State(); st.Revision() < want.Revision() || st.Tenant("a") == nil || st.Tenant("b") == nil {
			t.Errorf("the snapshot and the log after it give revision %d, want %d with both tenants", st.Revision(), want.Revision())
		}
	})
}

func TestRaftIsRestartedInTheProcess(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		leader := b.leader()
		e := leader.node.raft.Engine()
		before := leader.node.State()
		leader.node.raft.Restart(e)
		if leader.node.raft.Engine() == e {
			t.Fatal("the engine is the same")
		}
		if st := leader.node.State(); st.Revision() < before.Revision() {
			t.Errorf("the state went back from %d to %d", before.Revision(), st.Revision())
		}
		leader.node.raft.Restart(e) // this Raft instance has already been replaced, so restarting it again is a no-op
		for i, n := range b.nodes {
			n.propose(clustertest.PutTenant(fmt.Sprintf("t%d", i)))
		}
		b.agree()
	})
}

func TestALateWatcherGetsThePresentState(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n := b.cluster(1, entry.InitRequest{})[0]
		n.propose(clustertest.PutTenant("a"))
		var heard []consensus.Change
		n.node.OnChange(func(c consensus.Change) { heard = append(heard, c) })
		if len(heard) != 1 || heard[0].New != n.node.State() || heard[0].Old.Revision() != 0 || !heard[0].Keys.AllTenants {
			t.Fatalf("heard %v", heard)
		}
	})
}

func TestAJoinWhoseAnswerWasLostIsRepeated(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n1 := b.add("n1")
		tokens := n1.init(entry.InitRequest{Slots: 64}).JoinTokens
		n2 := b.add("n2")
		token, err := pki.ParseClusterToken(tokens[0])
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n2.node.Formation.AskToJoin(n2.ctx(), entry.JoinRequest{Token: tokens[0], Address: n1.address}, token); err != nil {
			t.Fatal(err)
		}
		if n1.node.State().Member("n2").GetState() != clusterpb.MemberState_JOINING {
			t.Fatal("n2 is not joining")
		}
		n2.restart()
		n2.join(tokens[0], n1)
		b.agree()

		// A join that is interrupted after the certificate was saved resumes automatically.
		n3 := b.add("n3")
		if token, err = pki.ParseClusterToken(tokens[1]); err != nil {
			t.Fatal(err)
		}
		answer, err := n3.node.Formation.AskToJoin(n3.ctx(), entry.JoinRequest{Token: tokens[1], Address: n1.address}, token)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n3.node.Formation.SaveMembership(answer, token); err != nil {
			t.Fatal(err)
		}
		n3.restart()
		testkit.Eventually(t, "n3 is active", func() error {
			return asError(strings.TrimPrefix(n3.node.State().Member("n3").GetState().String(), clusterpb.MemberState_ACTIVE.String()))
		})
	})
}

func TestADirectoryBelongsToOneName(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n := b.cluster(1, entry.InitRequest{})[0]
		n.stop()
		n.name = "other"
		if err := n.tryStart(); err == nil {
			t.Error("n1's directory starts as other")
		}
		n.name = "n1"
		n.start()
	})
}

func TestTheCAKeyIsOnVotersOnly(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(4, entry.InitRequest{JoinTokens: 4})
		b.voters(3)
		leader := b.leader()
		for _, n := range nodes {
			testkit.Eventually(t, "it has the CA's key if it votes", func() error {
				role := leader.node.raft.Engine().Roles()[n.name]
				_, err := n.node.certs.Dir.CA()
				if (role == state.RoleNonVoter) != errors.Is(err, pki.ErrNotFound) {
					return fmt.Errorf("%s is a %s: its CA key: %w", n.name, role, err)
				}
				return nil
			})
			// Every node can renew its certificate, whether or not it has the CA's key.
			before := n.node.Credentials().Certificate.Leaf.SerialNumber
			if err := n.node.RenewCertificate(n.ctx()); err != nil {
				t.Errorf("%s: %v", n.name, err)
			}
			if n.node.Credentials().Certificate.Leaf.SerialNumber.Cmp(before) == 0 {
				t.Errorf("%s has its old certificate", n.name)
			}
		}
		nodes[3].propose(clustertest.PutTenant("after-renewal"))

		// A key that does not belong to the cluster's CA is not saved.
		strange, err := pki.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		text, err := strange.PEM()
		if err != nil {
			t.Fatal(err)
		}
		if err := nodes[3].node.certs.HandOver(text); !errors.Is(err, pki.ErrUnknownCAKey) {
			t.Errorf("a strange CA key: %v, want ErrForeignKey", err)
		}
	})
}

func TestAMemberCannotActAsAnother(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{})
		leader := b.leader()
		liar := b.nodes[1]
		if liar == leader {
			liar = b.nodes[2]
		}
		conn, err := liar.door.Dial(liar.ctx(), leader.name)
		if err != nil {
			t.Fatal(err)
		}
		control := clusterpb.NewControlClient(conn)
		_, err = control.Heartbeat(liar.ctx(), &clusterpb.HeartbeatRequest{Report: &clusterpb.Report{Node: leader.name, Applied: 1 << 40}})
		if err == nil {
			t.Error("a member reports as another")
		}
		if _, err = control.HandOver(liar.ctx(), &clusterpb.HandOverRequest{}); err == nil {
			t.Error("a follower takes the leader's CA key away")
		}
		if _, err := leader.node.certs.Dir.CA(); err != nil {
			t.Errorf("the leader's CA key: %v", err)
		}
		strange, err := pki.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		csr, err := pki.NewRequest(strange, liar.name)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := control.Renew(liar.ctx(), &clusterpb.RenewRequest{Csr: csr}); err == nil {
			t.Error("a key that is no member's gets a certificate")
		}
	})
}

func TestADivergedNodeIsReportedAsNotReady(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		b.settled()
		leader := b.leader()
		follower := b.nodes[1]
		if follower == leader {
			follower = b.nodes[2]
		}
		b.agree()
		shown := func() string {
			for _, h := range leader.node.Health() {
				if h.GetReport().GetNode() == follower.name {
					return h.GetReport().GetNotReadyReason()
				}
			}
			return "not a member"
		}
		if got := shown(); got != "" {
			t.Fatalf("before it diverges: %s", got)
		}
		older := leader.node.State()
		leader.propose(clustertest.PutTenant("missed"))
		b.agree()
		testkit.Eventually(t, "the leader shows it", func() error {
			// A concurrent change repairs the state, so corrupt it again on every attempt.
			bad, _ := older.Apply(leader.node.State().Revision(), &clusterpb.Command{TimeMs: 1, Change: &clusterpb.Command_CheckState{CheckState: &clusterpb.CheckState{}}})
			if follower.node.State().Revision() == bad.Revision() {
				follower.node.fsm.Doubt("the test replaces it") // mark the state as about to be replaced; publishing the corrupt state clears the mark
				follower.node.fsm.Publish(consensus.Change{Old: older, New: bad})
			}
			if strings.Contains(shown(), "differs from the majority") {
				return nil
			}
			return errors.New("it looks well")
		})
		leader.propose(clustertest.PutTenant("next"))
		testkit.Eventually(t, "it is well again", func() error { return asError(shown()) })
	})
}

func TestANodeWithoutAClusterSaysSo(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n := b.add("n1")
		if _, err := n.node.Propose(n.ctx(), clustertest.PutTenant("a")); !errors.Is(err, state.ErrNoCluster) {
			t.Errorf("propose: %v, want ErrNoCluster", err)
		}
		if _, err := n.node.Barrier(n.ctx()); !errors.Is(err, state.ErrNoCluster) {
			t.Errorf("barrier: %v, want ErrNoCluster", err)
		}
		if len(n.node.Health()) != 0 || n.node.State().Revision() != 0 {
			t.Error("it has a state")
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := n.node.Run(ctx); err != nil {
			t.Error(err)
		}
		if err := n.node.Close(); err != nil {
			t.Error(err)
		}
		if _, err := n.node.Init(n.ctx(), entry.InitRequest{}); !errors.Is(err, consensus.ErrClosed) {
			t.Errorf("init after Close: %v, want ErrClosed", err)
		}
	})
}

func TestNewRefusesAnIncompleteConfig(t *testing.T) {
	d := door.New(door.Config{})
	defer d.Close()
	whole := Config{Dir: t.TempDir(), Name: "n1", Door: d, Advertise: func() string { return "127.0.0.1:1" }, StoreID: clustertest.StoreID(1)}
	for what, spoil := range map[string]func(*Config){
		"dir": func(c *Config) { c.Dir = "" }, "name": func(c *Config) { c.Name = "a/b" }, "door": func(c *Config) { c.Door = nil },
		"advertise": func(c *Config) { c.Advertise = nil }, "store": func(c *Config) { c.StoreID = [16]byte{} },
	} {
		c := whole
		spoil(&c)
		if _, err := New(c); err == nil {
			t.Errorf("a node without a right %s is made", what)
		}
	}
	reg := prometheus.NewRegistry()
	whole.Reg = reg
	for range 2 { // a closed node unregisters its metrics, so a second node can register them
		n, err := New(whole)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := reg.Gather(); err != nil {
			t.Error(err)
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}
}
