package cluster

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// rotate starts or finishes a CA rotation through this node.
func (n *bedNode) rotate(finish bool) {
	n.bed.t.Helper()
	cmd := &clusterpb.Command{Actor: "test", Change: &clusterpb.Command_RotateCa{RotateCa: &clusterpb.RotateCA{}}}
	if finish {
		cmd.Change = &clusterpb.Command_RetireCa{RetireCa: &clusterpb.RetireCA{}}
	}
	answer, err := n.node.Propose(n.ctx(), cmd)
	if err != nil || answer.GetRefusal() != nil {
		n.bed.t.Fatalf("rotate (finish %t) through %s: %v %v", finish, n.name, answer.GetRefusal(), err)
	}
}

func (b *bed) ca() pki.Fingerprint {
	b.t.Helper()
	bundle, err := pki.ParseBundle(b.running()[0].node.State().Cluster().GetCaCertificates())
	if err != nil {
		b.t.Fatal(err)
	}
	return bundle.Fingerprint()
}

// renewedBy waits until every running node has a certificate from the given CA and the voters have
// its key.
func (b *bed) renewedBy(ca pki.Fingerprint) {
	b.t.Helper()
	testkit.Eventually(b.t, "every node has a certificate of the new CA", func() error {
		for _, n := range b.running() {
			if got := n.node.Credentials().CA(); got != ca {
				return fmt.Errorf("%s has one of %s, want %s", n.name, got.Short(), ca.Short())
			}
			held := n.node.certs.CAKey.Load()
			if held == nil || *held != ca {
				return errors.New(n.name + " has not its key")
			}
		}
		return nil
	})
}

func TestTheCAIsReplacedWhileTheLeaderRestarts(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(3, entry.InitRequest{JoinTokens: 4})
		b.voters(3)
		old := b.ca()
		oldKey := keyOf(t, nodes[0])
		follower := nodes[1]
		if b.leader() == follower {
			follower = nodes[2]
		}
		follower.rotate(false)
		newest := b.ca()
		if newest == old {
			t.Fatal("the CA is the same")
		}
		b.leader().restart() // the next leader must continue the rotation
		b.renewedBy(newest)
		if keyOf(t, nodes[0]) == oldKey {
			t.Error("the key is the old CA's")
		}
		// A second rotation is refused while the first is in progress.
		cmd := &clusterpb.Command{Change: &clusterpb.Command_RotateCa{RotateCa: &clusterpb.RotateCA{}}}
		if answer, err := follower.node.Propose(follower.ctx(), cmd); err != nil || answer.GetRefusal().GetKind() != clusterpb.Refusal_EXISTS {
			t.Errorf("a second rotation: %v %v", answer, err)
		}

		// The operator finishes the rotation. The old CA is dropped once no member needs it.
		follower.rotate(true)
		testkit.Eventually(t, "the old CA is dropped", func() error {
			for _, n := range nodes {
				if creds := n.node.Credentials(); creds.CAs.Has(old) || n.node.State().Cluster().GetCaRotation() != nil {
					return fmt.Errorf("%s awaits %v", n.name, n.node.MembersWithoutNewCA())
				}
			}
			return nil
		})
		follower.propose(clustertest.PutTenant("after-the-rotation"))
		for _, n := range nodes {
			n.restart()
		}
		b.leader()
		follower.propose(clustertest.PutTenant("after-restarts"))
		b.agree()
		b.noKeyInRaft(oldKey, keyOf(t, nodes[0]))
	})
}

func TestAnOldCAStaysWhileAMemberNeedsIt(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(3, entry.InitRequest{JoinTokens: 4})
		b.voters(3)
		old := b.ca()
		b.leader()
		away := nodes[2]
		away.stop()
		live := nodes[0]
		live.rotate(false)
		live.rotate(true)
		newest := b.ca()
		b.renewedBy(newest)
		testkit.Eventually(t, "only n3 is awaited", func() error { // wait, because the leader learns of n2's new certificate only from its next heartbeat
			if got := live.node.MembersWithoutNewCA(); len(got) != 1 || got[0] != "n3" {
				return fmt.Errorf("awaited are %v", got)
			}
			return nil
		})
		if !live.node.Credentials().CAs.Has(old) {
			t.Error("the old CA was dropped though n3 has a certificate of it")
		}
		away.start()
		testkit.Eventually(t, "the old CA is dropped once n3 has another certificate", func() error {
			if live.node.State().Cluster().GetCaRotation() != nil {
				return errors.New(fmt.Sprint(live.node.MembersWithoutNewCA()))
			}
			return nil
		})
		b.renewedBy(newest)
		b.agree()
	})
}

func TestARotationWhoseKeyIsLostCanBeRepeated(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(1, entry.InitRequest{JoinTokens: 2})
		n := nodes[0]
		oldCA, err := n.node.certs.Dir.CA()
		if err != nil {
			t.Fatal(err)
		}
		n.rotate(false)
		lost := b.ca()
		b.renewedBy(lost)
		// Simulate losing the new key: the only node that had it reverts to the old key.
		if err := n.node.certs.Dir.SaveCAKey(oldCA.Key()); err != nil {
			t.Fatal(err)
		}
		n.node.certs.NoteCAKey()
		testkit.Eventually(t, "a rotation is begun again", func() error {
			cmd := &clusterpb.Command{Change: &clusterpb.Command_RotateCa{RotateCa: &clusterpb.RotateCA{}}}
			answer, err := n.node.Propose(n.ctx(), cmd)
			if err != nil || answer.GetRefusal() != nil {
				return errors.New(fmt.Sprint(answer.GetRefusal(), err))
			}
			return nil
		})
		newest := b.ca()
		if newest == lost || newest == oldCA.Fingerprint() {
			t.Error("the newest CA is not new")
		}
		b.renewedBy(newest)
		n.rotate(true)
		testkit.Eventually(t, "the old ones are dropped", func() error {
			if c := n.node.Credentials().CAs.Certificates(); len(c) != 1 {
				return fmt.Errorf("%d CAs", len(c))
			}
			return nil
		})
	})
}

func keyOf(t *testing.T, n *bedNode) string {
	t.Helper()
	ca, err := n.node.certs.Dir.CA()
	if err != nil {
		t.Fatal(err)
	}
	text, err := ca.Key().PEM()
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// noKeyInRaft checks that no file below raft/, including snapshots, contains the given PEM keys or
// the nodes' own keys in any encoding.
func (b *bed) noKeyInRaft(keys ...string) {
	b.t.Helper()
	var needles [][]byte
	for _, n := range b.nodes {
		own, err := os.ReadFile(filepath.Join(n.dir, "pki", "node.key"))
		if err != nil {
			b.t.Fatal(err)
		}
		keys = append(keys, string(own))
		if n.node != nil {
			if err := n.node.raft.Engine().Raft.Snapshot().Error(); err != nil {
				b.t.Fatalf("snapshot on %s: %v", n.name, err)
			}
		}
	}
	for _, key := range keys {
		block, _ := pem.Decode([]byte(key))
		parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
		if err != nil {
			b.t.Fatal(err)
		}
		scalar, err := parsed.(interface{ Bytes() ([]byte, error) }).Bytes()
		if err != nil {
			b.t.Fatal(err)
		}
		needles = append(needles, block.Bytes, scalar, []byte(strings.Split(key, "\n")[1]))
	}
	snapshots := 0
	for _, n := range b.nodes {
		err := filepath.WalkDir(filepath.Join(n.dir, "raft"), func(path string, d os.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) { // the running node may delete files during the walk
				return nil
			}
			if err != nil || d.IsDir() {
				return err
			}
			text, err := os.ReadFile(path)
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			if strings.Contains(path, "snapshots") && d.Name() == "state.bin" {
				snapshots++
			}
			for _, needle := range needles {
				if bytes.Contains(text, needle) {
					b.t.Errorf("%s holds a private key", path)
				}
			}
			return err
		})
		if err != nil {
			b.t.Fatal(err)
		}
	}
	if snapshots == 0 {
		b.t.Error("no snapshot was looked through")
	}
}

// A non-voter must delete the CA's key, even if it was unreachable when it was demoted.
func TestANodeWithoutAVoteLosesTheCAKey(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.StableFew = time.Hour // keep n2 a non-voter
		nodes := b.cluster(2, entry.InitRequest{})
		ca, err := nodes[0].node.certs.Dir.CA()
		if err != nil {
			t.Fatal(err)
		}
		if err := nodes[0].node.certs.SendCAKey(t.Context(), "n2", ca.Key()); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "n2 has no key", func() error {
			if _, err := nodes[1].node.certs.Dir.CA(); errors.Is(err, pki.ErrNotFound) {
				return nil
			}
			return errors.New("it has")
		})
		if _, err := nodes[0].node.certs.Dir.CA(); err != nil {
			t.Errorf("n1 has none either: %v", err)
		}
	})
}

// A leader without the CA's key receives it from a voter that has it.
func TestALeaderWithoutTheCAKeyGetsIt(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{JoinTokens: 4})
		b.voters(3)
		b.renewedBy(b.ca())
		leader := b.leader()
		if leads, err := leader.node.certs.DropCAKeyFor(leader.name); !leads || err != nil {
			t.Fatal(leads, err)
		}
		testkit.Eventually(t, "the leader has the key again", func() error {
			if leader.node.certs.CAKey.Load() == nil {
				return errors.New("not yet")
			}
			return nil
		})
		// Nodes refuse a key that does not belong to the CA.
		e := leader.node.raft.Engine()
		var voter string
		for name, role := range e.Roles() {
			if role == state.RoleVoter {
				voter = name
			}
		}
		for _, n := range b.nodes {
			if n.name != voter {
				continue
			}
			strange, err := pki.NewKey()
			if err != nil {
				t.Fatal(err)
			}
			if err := leader.node.certs.SendCAKey(t.Context(), voter, strange); err == nil {
				t.Error("a key that is not the CA's was taken")
			}
			if _, err := n.node.certs.Dir.CA(); errors.Is(err, pki.ErrNotFound) {
				t.Error("and the CA's own was lost by it")
			}
		}
	})
}

// During a CA rotation, the old CA signs no client certificates, because they would become invalid
// when that CA is dropped.
func TestACertificateLivesAsLongAsItsRecord(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n := b.cluster(1, entry.InitRequest{})[0]
		old, err := n.node.certs.Dir.CA()
		if err != nil {
			t.Fatal(err)
		}
		n.rotate(false)
		newest := b.ca()
		b.renewedBy(newest)
		next, err := n.node.certs.Dir.CA()
		if err != nil {
			t.Fatal(err)
		}
		// Make the node sign with the old CA, as if it had not received the new key yet.
		if err := n.node.certs.Dir.SaveCAKey(old.Key()); err != nil {
			t.Fatal(err)
		}
		key, err := pki.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		csr, err := pki.NewRequest(key, "thanos")
		if err != nil {
			t.Fatal(err)
		}
		type answer struct {
			made *state.SignedCertificate
			err  error
		}
		done := make(chan answer, 1)
		go func() {
			made, err := n.node.IssueCertificate(n.ctx(), state.CertificateRequest{CSR: csr, Role: "reader", Name: "thanos", Life: time.Hour})
			done <- answer{made, err}
		}()
		testkit.Eventually(t, "the certificate is on record", func() error {
			if len(n.node.State().Cluster().GetIssued()) == 1 {
				return nil
			}
			return errors.New("not yet")
		})
		if err := n.node.certs.Dir.SaveCAKey(next.Key()); err != nil {
			t.Fatal(err)
		}
		got := <-done
		if got.err != nil {
			t.Fatal(got.err)
		}
		n.rotate(true)
		testkit.Eventually(t, "the old CA is dropped", func() error {
			if n.node.State().Cluster().GetCaRotation() != nil {
				return fmt.Errorf("%v are awaited", n.node.MembersWithoutNewCA())
			}
			return nil
		})
		if n.node.State().IssuedCertificate(got.made.Record.GetSerial()) == nil {
			t.Fatal("its record ended with the old CA")
		}
		left, err := pki.ParseBundle(n.node.State().Cluster().GetCaCertificates())
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := left.VerifyAtExpiry(got.made.Chain, x509.ExtKeyUsageClientAuth); err != nil {
			t.Errorf("it is on record and is not believed: %v", err)
		}
	})
}
