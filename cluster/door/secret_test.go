package door

import (
	"errors"
	"testing"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func secretOf(t *testing.T, text string) func() (pki.Secrets, error) {
	t.Helper()
	s, err := pki.ParseSecrets(text)
	if err != nil {
		t.Fatal(err)
	}
	return func() (pki.Secrets, error) { return s, nil }
}

// TestOnlyNodesWithTheSecretConnect dials a door that has no certificate, like every node before
// the cluster exists.
func TestOnlyNodesWithTheSecretConnect(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		old, next := pki.NewSecret(), pki.NewSecret()
		d := New(Config{})
		t.Cleanup(d.Close)
		if err := d.Listen(testkit.Host(t, 1) + ":0"); err != nil {
			t.Fatal(err)
		}
		accepted := d.Listener(ProtocolSecret)
		dial := func(text string) error {
			mine, _ := secretOf(t, text)()
			conn, err := SecretClient(t.Context(), d.Addr().String(), mine)
			if err == nil {
				err = conn.Close()
			}
			return err
		}
		if err := dial(old); !errors.Is(err, ErrNoSecret) {
			t.Errorf("a node without a secret: %v", err)
		}
		if _, _, err := IdentityAt(t.Context(), d.Addr().String()); !errors.Is(err, ErrNoIdentity) {
			t.Errorf("a node without a cluster: %v", err)
		}
		if err := d.ServeSecret(secretOf(t, old)); err != nil {
			t.Fatal(err)
		}
		if _, _, err := IdentityAt(t.Context(), d.Addr().String()); !errors.Is(err, ErrNoIdentity) {
			t.Errorf("a node without a cluster that has a secret: %v", err)
		}
		if err := dial(next); !errors.Is(err, ErrOtherSecret) {
			t.Errorf("another secret: %v", err)
		}
		for name, text := range map[string]string{"the same": old, "while it is replaced": next + "\n" + old} {
			if err := dial(text); err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			c, err := accepted.Accept()
			if err != nil {
				t.Fatal(err)
			}
			_ = c.Close()
		}
		select {
		case c := <-d.Listener(ProtocolSecret).(*listener).conns:
			t.Errorf("%v was let in without the secret", c.RemoteAddr())
		default:
		}
	})
}
