package cluster

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/certs"
	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func serialOn(n *bedNode) string {
	return pki.SerialText(n.node.Credentials().Certificate.Leaf.SerialNumber)
}

func TestCertificatesAreRenewedBeforeTheyEnd(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Certificate, b.timing.StableFew = 8*time.Second, time.Hour // keep n2 a non-voter without the CA's key, so that another node must sign its certificate
		nodes := b.cluster(2, entry.InitRequest{})
		first := map[string]string{}
		for _, n := range nodes {
			first[n.name] = serialOn(n)
		}
		testkit.Eventually(t, "each node has another certificate", func() error {
			for _, n := range nodes {
				creds := n.node.Credentials()
				if serialOn(n) == first[n.name] {
					return fmt.Errorf("%s has its first one until %s", n.name, creds.Expires())
				}
				if now := time.Now(); !creds.RenewAt().Before(creds.Expires()) || creds.Expires().After(now.Add(8*time.Second)) {
					t.Fatalf("%s: renewal at %s, end at %s", n.name, creds.RenewAt(), creds.Expires())
				}
			}
			return nil
		})
		for _, n := range nodes {
			onDisk, err := n.node.certs.Dir.Credentials()
			if err != nil || !onDisk.Expires().Equal(n.node.Credentials().Expires()) && time.Since(onDisk.Expires()) < 0 && serialOn(n) == first[n.name] {
				t.Errorf("%s keeps another certificate than it shows: %v", n.name, err)
			}
		}
		nodes[1].propose(clustertest.PutTenant("after-renewal"))
		testkit.Eventually(t, "the cluster tells when they end", func() error {
			for _, h := range nodes[1].node.Health() {
				if r := h.GetReport(); r.GetCertificateExpiresMs() <= r.GetCertificateRenewAtMs() || len(r.GetTrustedCas()) != 1 {
					return fmt.Errorf("%s says %v", r.GetNode(), r)
				}
			}
			return nil
		})
	})
}

func TestANodeRenewsACertificateThatHasRunOut(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Certificate, b.timing.StableFew = 4*time.Second, time.Hour
		nodes := b.cluster(2, entry.InitRequest{})
		away := nodes[1]
		end := away.node.Credentials().Expires()
		away.stop()
		nodes[0].propose(clustertest.PutTenant("while-it-was-away"))
		testkit.Eventually(t, "its certificate has run out", func() error {
			if time.Now().After(end) {
				return nil
			}
			return errors.New("until " + end.String())
		})
		away.start()
		b.agree()
		if away.node.State().Tenant("while-it-was-away") == nil {
			t.Error("it has not heard what it missed")
		}
	})
}

// A node whose certificate expired too long ago needs a join token, with which it returns as the
// same member.
func TestANodeThatWasAwayForTooLongNeedsAToken(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Certificate, b.timing.StableFew, b.timing.Late = 4*time.Second, time.Hour, time.Nanosecond
		n1 := b.add("n1")
		tokens := n1.init(entry.InitRequest{Slots: 64, ReplicationFactor: 1}).JoinTokens
		away := b.add("n2")
		away.join(tokens[0], n1)
		end := away.node.Credentials().Expires()
		incarnation := away.node.Credentials().Identity.Incarnation
		away.stop()
		testkit.Eventually(t, "its certificate has run out", func() error {
			if time.Now().After(end) {
				return nil
			}
			return errors.New("until " + end.String())
		})
		away.start()
		err := away.node.RenewCertificate(away.ctx())
		if err == nil || !strings.Contains(err.Error(), "run `muster cluster join` on that node again") {
			t.Errorf("a renewal that comes too late: %v", err)
		}
		away.join(tokens[1], n1)
		if now := away.node.Credentials(); !now.Expires().After(end) || now.Identity.Incarnation != incarnation {
			t.Errorf("it is %v until %v", now.Identity, now.Expires())
		}
		n1.propose(clustertest.PutTenant("after-it-came-back"))
		b.agree()
	})
}

func TestWhichExpiredCertificatesAreRenewed(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(1, entry.InitRequest{JoinTokens: 2})
		n := nodes[0].node
		st, now := n.State(), time.Now()
		ca, err := n.certs.Dir.CA()
		if err != nil {
			t.Fatal(err)
		}
		member := st.Members()[0]
		key, err := n.certs.Dir.Key()
		if err != nil {
			t.Fatal(err)
		}
		stranger, err := pki.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		strangeCA, err := pki.NewCA(st.Cluster().GetId(), now)
		if err != nil {
			t.Fatal(err)
		}
		id := pki.Identity{Cluster: st.Cluster().GetId(), Role: pki.RoleNode, Name: member.GetName(), Incarnation: member.GetIncarnation()}
		reader, gone := id, id
		reader.Role, reader.Incarnation = pki.RoleReader, 0
		gone.Name = "gone"
		for _, c := range []struct {
			name   string
			signer *pki.CA
			id     pki.Identity
			key    *pki.Key // key of the expired certificate
			asks   *pki.Key // key of the renewal request
			late   int      // days since the certificate expired
			want   string
		}{
			{"29 days late", ca, id, key, key, 29, ""},
			{"31 days late", ca, id, key, key, 31, "more than 30 days ago"},
			{"another key asks", ca, id, key, stranger, 10, "key does not match the certificate"},
			{"a key that is no member's", ca, id, stranger, stranger, 10, "no member"},
			{"no member", ca, gone, key, key, 10, "no member"},
			{"a reader", ca, reader, key, key, 10, "role reader"},
			{"another CA", strangeCA, id, key, key, 10, "unknown authority"},
		} {
			request := func(key *pki.Key) []byte {
				csr, err := pki.NewRequest(key, "x")
				if err != nil {
					t.Fatal(err)
				}
				return csr
			}
			req, err := pki.ParseRequest(request(c.key))
			if err != nil {
				t.Fatal(err)
			}
			chain, err := c.signer.Grant(req, pki.Grant{Identity: c.id}, now)
			if err != nil {
				t.Fatal(err)
			}
			got, err := n.joins.RenewExpired(t.Context(), &clusterpb.RenewLateRequest{Csr: request(c.asks), Certificate: chain}, now.Add(time.Duration(30+c.late)*24*time.Hour))
			switch {
			case c.want == "" && err != nil, c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
				t.Errorf("%s: %v, want %q", c.name, err, c.want)
			case c.want == "" && !certs.SignedBy(got, ca.Fingerprint()):
				t.Errorf("%s: it got %q", c.name, got)
			}
		}
	})
}

func TestIssuedCertificatesFollowTheirRecord(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.StableFew = time.Hour
		nodes := b.cluster(2, entry.InitRequest{})
		asked := nodes[1] // this node does not have the CA's key
		key, err := pki.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		csr, err := pki.NewRequest(key, "thanos")
		if err != nil {
			t.Fatal(err)
		}
		asked.propose(clustertest.PutTenant("a"))
		made, err := asked.node.IssueCertificate(asked.ctx(), state.CertificateRequest{CSR: csr, Role: "reader", Name: "thanos", Tenant: "a", Life: time.Hour, Actor: "alice"})
		if err != nil {
			t.Fatal(err)
		}
		roots, err := pki.ParseBundle(made.Roots)
		if err != nil {
			t.Fatal(err)
		}
		_, creds, err := roots.VerifyAtExpiry(made.Chain, x509.ExtKeyUsageClientAuth)
		if err != nil || creds.Name != "thanos" || creds.Tenant != "a" || creds.Role != "reader" {
			t.Errorf("issued to %v: %v", creds, err)
		}
		if made.Record.GetCreatedBy() != "alice" {
			t.Errorf("record %v", made.Record)
		}
		// A certificate signing request is refused if the control state has no record of the
		// certificate, or records it for another key.
		other, err := pki.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		foreign, err := pki.NewRequest(other, "thanos")
		if err != nil {
			t.Fatal(err)
		}
		conn, err := asked.door.Dial(asked.ctx(), nodes[0].name)
		if err != nil {
			t.Fatal(err)
		}
		for name, r := range map[string]*clusterpb.RenewRequest{
			"another key": {Csr: foreign, Serial: made.Record.GetSerial()},
			"no record":   {Csr: csr, Serial: fmt.Sprintf("%032x", 1)},
			"no serial":   {Csr: csr, Serial: "x"},
		} {
			if _, err := clusterpb.NewControlClient(conn).Renew(asked.ctx(), r); err == nil {
				t.Errorf("%s: signed", name)
			}
		}
		var refused *state.RefusedError
		_, err = asked.node.IssueCertificate(context.Background(), state.CertificateRequest{CSR: []byte("x"), Role: "reader", Name: "thanos"})
		if !errors.As(err, &refused) || refused.Refusal.GetField() != "csr" {
			t.Errorf("a request that is none: %v", err)
		}
	})
}
