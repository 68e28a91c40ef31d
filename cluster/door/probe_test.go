package door

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// A joining node has no certificate yet, but proves on request that it holds its private key. It
// does so only while it is waiting for its certificate.
func TestAJoinerProvesThatItIsReached(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t)
		d, _ := b.open(nil)
		b.echo(d, ProtocolJoin, ProtocolGRPC)
		address := d.Addr().String()
		key, other := newKey(t), newKey(t)
		at := func(k *pki.Key) error {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			return ProbeKey(ctx, address, k.Hash())
		}
		if err := at(key); err == nil || !strings.Contains(err.Error(), "closed during the handshake") {
			t.Errorf("a door that expects nobody: %v", err)
		}
		proof, err := key.SelfSigned("n2", time.Now())
		if err != nil {
			t.Fatal(err)
		}
		end := d.AnswerProbes(proof)
		if err := at(key); err != nil {
			t.Errorf("the joiner itself: %v", err)
		}
		if err := at(other); !errors.Is(err, ErrOtherNode) {
			t.Errorf("another joiner: %v, want ErrAnother", err)
		}
		// A connection that only checks the joining node's key cannot be used for any protocol.
		for _, protocol := range protocols {
			if err := knock(t, d, &tls.Config{NextProtos: []string{protocol}}); err == nil {
				t.Errorf("%s is served without a certificate", protocol)
			}
		}
		end()
		if err := at(key); err == nil {
			t.Error("it still answers")
		}
		creds := b.node("n2")
		d.SetIdentity(creds)
		if err := ProbeKey(t.Context(), address, creds.KeyHash()); err != nil {
			t.Errorf("a member that joins again: %v", err)
		}
		if err := at(key); !errors.Is(err, ErrOtherNode) || !strings.Contains(err.Error(), "node n2 of cluster c0ffee") {
			t.Errorf("a member in the joiner's place: %v", err)
		}
	})
}

func newKey(t *testing.T) *pki.Key {
	t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func (c *control) Greet(ctx context.Context, _ *clusterpb.GreetRequest) (*clusterpb.GreetResponse, error) {
	id, keyHash, ok := JoinCaller(ctx)
	if !ok || len(keyHash) != 32 {
		return nil, status.Error(codes.PermissionDenied, "nobody greets")
	}
	return &clusterpb.GreetResponse{Me: &clusterpb.Announcement{Node: id.Name}}, nil
}

// A removed node may call Greet, to learn that it was removed, and nothing else.
func TestWhoWasRemovedMayGreet(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t)
		server, log := b.open(b.node("n1"))
		served := b.serve(server)
		client, _ := b.open(b.node("n2"))
		b.remove("n2")
		address := server.Addr().String()

		g, err := client.DialAny(t.Context(), address, func(string, []byte) bool { return false })
		if err != nil {
			t.Fatal(err)
		}
		defer g.Close()
		if g.Peer.Name != "n1" || len(g.KeyHash) != 32 {
			t.Errorf("greeted %v", g.Peer)
		}
		answer, err := clusterpb.NewJoinClient(g).Greet(t.Context(), &clusterpb.GreetRequest{})
		if err != nil || answer.GetMe().GetNode() != "n2" {
			t.Errorf("answered %v, %v", answer, err)
		}
		if _, err := clusterpb.NewJoinClient(g).Join(t.Context(), &clusterpb.JoinRequest{Name: "x"}); err != nil || served.joins.Load() != 1 {
			t.Errorf("over the same connection: %v; Join asks for a token, not for who comes", err)
		}
		if _, err := client.dial(t.Context(), ProtocolGRPC, address, "n1", ""); err == nil {
			log.has(t, "refused", "n2 was removed at revision 7")
		}
		// A client without a certificate may not call Greet.
		conn, err := JoinClient(t.Context(), address, b.ca.Fingerprint())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := clusterpb.NewJoinClient(conn).Greet(t.Context(), &clusterpb.GreetRequest{}); status.Code(err) != codes.PermissionDenied {
			t.Errorf("a stranger greets: %v", err)
		}
	})
}

// A peer with an unknown CA is accepted if its key is known. This is how a node that missed a CA
// rotation learns of it.
func TestANodeOfAnotherCAIsGreetedIfItsKeyIsKnown(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t)
		anew := b.issue(newCA(t, "c0ffee"), node("n1"), time.Now())
		server, _ := b.open(anew)
		client, _ := b.open(b.node("n2"))
		address := server.Addr().String()
		for _, known := range []bool{true, false} {
			g, err := client.DialAny(t.Context(), address, func(name string, keyHash []byte) bool {
				return known && name == "n1" && bytes.Equal(keyHash, anew.KeyHash())
			})
			if (err == nil) != known {
				t.Errorf("the key is known: %v; greeted: %v", known, err)
			}
			if err == nil {
				if g.Peer.Name != "n1" || !bytes.Equal(g.KeyHash, anew.KeyHash()) {
					t.Errorf("greeted %v", g.Peer)
				}
				g.Close()
			}
		}
		if _, err := client.dial(t.Context(), ProtocolGRPC, address, "n1", ""); err == nil {
			t.Error("it is dialled as a member")
		}
	})
}
