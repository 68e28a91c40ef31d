package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestAnInitThatWasCutOffCanBeRepeated(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n := b.add("n1")
		made, cmd, err := n.node.Formation.PrepareInit(entry.InitRequest{Slots: 64})
		if err != nil {
			t.Fatal(err)
		}
		saveCA := func() {
			if err := errors.Join(n.node.Formation.SaveCA(made.Ca)); err != nil {
				t.Fatal(err)
			}
		}
		form := func(f func(*consensus.Engine)) {
			saveCA()
			e, err := n.node.raft.StartEngine()
			if err != nil {
				t.Fatal(err)
			}
			f(e)
			if err := e.Close(); err != nil {
				t.Fatal(err)
			}
		}
		for _, c := range []struct {
			after string
			made  func()
		}{
			{"the CA", saveCA},
			{"an empty log", func() { form(func(*consensus.Engine) {}) }},
			{"the bootstrap", func() {
				form(func(e *consensus.Engine) {
					if err := e.Bootstrap("n1"); err != nil {
						t.Fatal(err)
					}
				})
			}},
		} {
			t.Log("cut off after", c.after)
			c.made()
			n.restart()
			if n.node.State().Cluster() != nil || n.node.Credentials() != nil {
				t.Fatalf("cut off after %s: there is a cluster", c.after)
			}
		}
		// If the cluster was committed but the certificate is missing, the next start completes the
		// init.
		form(func(e *consensus.Engine) {
			if err := errors.Join(e.Bootstrap("n1"), n.node.Formation.AwaitLeadership(n.ctx(), e), entry.CommitInit(n.ctx(), e, cmd)); err != nil {
				t.Fatal(err)
			}
		})
		n.restart()
		if n.node.State().Cluster().GetId() != cmd.GetInit().GetId() || n.node.Credentials() == nil {
			t.Fatal("a committed init is not completed")
		}
		if _, err := n.node.Init(n.ctx(), entry.InitRequest{}); !errors.Is(err, entry.ErrExists) {
			t.Errorf("init after the completion: %v, want ErrExists", err)
		}
		n.propose(clustertest.PutTenant("a"))
	})
}

func TestControlStateWithoutACertificateIsRefused(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n := b.add("n1")
		n.init(entry.InitRequest{Slots: 64})
		n.stop()
		if err := os.RemoveAll(filepath.Join(n.dir, "pki")); err != nil {
			t.Fatal(err)
		}
		if err := n.tryStart(); err == nil {
			t.Error("a node without its pki folder starts")
		}
	})
}

func TestANodeThatMissedMuchIsSentASnapshot(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.SnapshotThreshold, b.timing.TrailingLogs, b.timing.SnapshotInterval = 8, 4, 50*time.Millisecond
		nodes := b.cluster(3, entry.InitRequest{})
		b.voters(3)
		b.settled()
		late := nodes[2]
		late.stop()
		for i := range 40 {
			nodes[i%2].propose(clustertest.PutTenant(fmt.Sprintf("t%d", i)))
		}
		testkit.Eventually(t, "the log is compacted", func() error {
			if first, err := b.leader().node.raft.Engine().Store.Logs.FirstIndex(); err != nil || first < 30 {
				return fmt.Errorf("it begins at %d (%w)", first, err)
			}
			return nil
		})
		late.start()
		b.agree()
		for _, n := range nodes {
			n.stop()
		}
		for _, n := range nodes {
			n.start()
			if n.node.State().Tenant("t39") == nil {
				t.Errorf("%s has not its state from the snapshot and the log", n.name)
			}
		}
		b.agree()
		nodes[2].propose(clustertest.PutTenant("after"))
	})
}
