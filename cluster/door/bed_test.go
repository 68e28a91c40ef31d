package door

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// bed is a test fixture with a cluster's CA and its members.
type bed struct {
	t  *testing.T
	ca *pki.CA

	mu        sync.Mutex
	removed   map[string]bool
	addresses map[string]string
}

func newBed(t *testing.T) *bed {
	t.Helper()
	// A synctest bubble alone would miss a goroutine that outlives Close but exits on a later
	// timeout.
	ignore := goleak.IgnoreCurrent()
	t.Cleanup(func() { goleak.VerifyNone(t, ignore) })
	return &bed{t: t, ca: newCA(t, "c0ffee"), removed: map[string]bool{}, addresses: map[string]string{}}
}

func newCA(t *testing.T, cluster string) *pki.CA {
	t.Helper()
	ca, err := pki.NewCA(cluster, time.Now().Add(-60*24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

// issue returns credentials for id, signed by ca at the given time. They trust the fixture's CA.
func (b *bed) issue(ca *pki.CA, id Identity, at time.Time) *pki.Credentials {
	b.t.Helper()
	dir, err := pki.OpenDir(filepath.Join(b.t.TempDir(), "pki"))
	if err != nil {
		b.t.Fatal(err)
	}
	key, err := dir.Key()
	if err != nil {
		b.t.Fatal(err)
	}
	der, err := pki.NewRequest(key, id.Name)
	if err != nil {
		b.t.Fatal(err)
	}
	req, err := pki.ParseRequest(der)
	if err != nil {
		b.t.Fatal(err)
	}
	as := id
	as.Role = pki.RoleNode // pki.NewCredentials accepts only node certificates; any other role is substituted below
	chain, err := ca.Grant(req, pki.Grant{Identity: as}, at)
	if err != nil {
		b.t.Fatal(err)
	}
	credentials, err := pki.NewCredentials(chain, key, ca.Bundle())
	if err != nil {
		b.t.Fatal(err)
	}
	credentials.CAs = b.ca.Bundle()
	if id.Role != pki.RoleNode {
		b.disguise(credentials, ca, req, id, at)
	}
	return credentials
}

// disguise replaces the node certificate in credentials with a certificate for another role.
func (b *bed) disguise(credentials *pki.Credentials, ca *pki.CA, req *pki.Request, id Identity, at time.Time) {
	b.t.Helper()
	chain, err := ca.Grant(req, pki.Grant{Identity: id}, at)
	if err != nil {
		b.t.Fatal(err)
	}
	block, _ := pem.Decode(chain)
	leaf, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		b.t.Fatal(err)
	}
	credentials.Identity, credentials.Certificate.Leaf, credentials.Certificate.Certificate[0] = id, leaf, leaf.Raw
}

func node(name string) Identity {
	return Identity{Cluster: "c0ffee", Role: pki.RoleNode, Name: name, Incarnation: 1}
}

func (b *bed) node(name string) *pki.Credentials { return b.issue(b.ca, node(name), time.Now()) }

// allowed is the fixture's membership check. It accepts every node that has not been removed and
// whose certificate has the incarnation number 1.
func (b *bed) allowed(name string, incarnation uint64, keyHash []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.removed[name]:
		return fmt.Errorf("%s was removed at revision 7", name)
	case incarnation != 1:
		return fmt.Errorf("%s has incarnation 1, the certificate is of %d", name, incarnation)
	case len(keyHash) != 32:
		return fmt.Errorf("a key hash of %d bytes", len(keyHash))
	}
	return nil
}

func (b *bed) remove(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.removed[name] = true
}

func (b *bed) address(name string) (string, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	a, ok := b.addresses[name]
	return a, ok
}

func (b *bed) move(name, address string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if address == "" {
		delete(b.addresses, name)
		return
	}
	b.addresses[name] = address
}

// open returns a listening door with the given credentials, which may be nil.
func (b *bed) open(credentials *pki.Credentials, change ...func(*Config)) (*Door, *logbook) {
	b.t.Helper()
	log := &logbook{}
	cfg := Config{Addresses: b.address, Log: slog.New(slog.NewTextHandler(log, nil))}
	for _, f := range change {
		f(&cfg)
	}
	d := New(cfg)
	b.t.Cleanup(d.Close)
	if credentials != nil {
		d.SetIdentity(credentials)
		b.move(credentials.Identity.Name, "")
	}
	d.SetMembers(b.allowed)
	if err := d.Listen(testkit.Host(b.t, 1) + ":0"); err != nil {
		b.t.Fatal(err)
	}
	if credentials != nil {
		b.move(credentials.Identity.Name, d.Addr().String())
	}
	return d, log
}

// echo runs an echo server on the given protocols.
func (b *bed) echo(d *Door, protocols ...string) {
	var wait sync.WaitGroup
	for _, protocol := range protocols {
		l := d.Listener(protocol)
		wait.Go(func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				wait.Go(func() {
					_, _ = io.Copy(conn, conn)
					_ = conn.Close()
				})
			}
		})
	}
	b.t.Cleanup(func() {
		d.Close()
		wait.Wait()
	})
}

// knock connects to the door as a plain TLS client with any certificate, protocols and TLS version.
// It returns an error unless a byte is echoed.
func knock(t *testing.T, d *Door, cfg *tls.Config) error {
	t.Helper()
	raw, err := dialTLS(t, d, cfg)
	if err != nil {
		return err
	}
	defer func() { _ = raw.Close() }()
	return ping(raw)
}

// dialTLS completes a handshake with the door, and accepts any certificate.
func dialTLS(t *testing.T, d *Door, cfg *tls.Config) (*tls.Conn, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	raw, err := network.Dial(ctx, "tcp", d.Addr().String())
	if err != nil {
		return nil, err
	}
	cfg.InsecureSkipVerify = true
	conn := tls.Client(raw, cfg)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return conn, nil
}

func ping(conn net.Conn) error {
	if err := conn.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		return err
	}
	if _, err := conn.Write([]byte("x")); err != nil {
		return err
	}
	if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
		if errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("neither served nor refused: %w", err)
		}
		return err
	}
	return nil
}

func with(credentials *pki.Credentials, protocols ...string) *tls.Config {
	cfg := &tls.Config{NextProtos: protocols}
	if credentials != nil {
		cfg.Certificates = []tls.Certificate{credentials.Certificate}
	}
	return cfg
}

// logbook records log output.
type logbook struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logbook) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logbook) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// has waits for a log line that contains all the given words.
func (l *logbook) has(t *testing.T, words ...string) {
	t.Helper()
	testkit.Until(t, fmt.Sprintf("a log line with %q", words), func() bool {
	lines:
		for line := range strings.Lines(l.String()) {
			for _, word := range words {
				if !strings.Contains(line, word) {
					continue lines
				}
			}
			return true
		}
		return false
	})
}
