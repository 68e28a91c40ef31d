package door

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/timing"
)

// ErrOtherNode means that a different node listens at the address.
var ErrOtherNode = errors.New("a different node listens at that address")

// AnswerProbes lets a door without credentials complete join/1 handshakes with a certificate
// self-signed by the node's key. Other nodes use this to check that they can reach this node before
// it becomes a member. Nothing is served over such connections. The returned function disables
// probes again.
func (d *Door) AnswerProbes(proof tls.Certificate) (end func()) {
	d.proof.Store(&proof)
	return func() { d.proof.CompareAndSwap(&proof, nil) }
}

// ProbeKey checks that the node with the given key hash (SHA-256 of the SPKI) listens at the
// address. The node may have a cluster certificate or be waiting for one. The error wraps
// ErrOtherNode if a different node responds.
func ProbeKey(ctx context.Context, address string, keyHash []byte) error {
	var shown *x509.Certificate
	c := &Conn{}
	err := c.handshake(ctx, address, timing.ContactTimeout, clientConfig(ProtocolJoin, nil, func(cs tls.ConnectionState) error {
		shown = cs.PeerCertificates[0]
		if !bytes.Equal(pki.KeyHash(shown), keyHash) {
			return fmt.Errorf("%w: %s", ErrOtherNode, ownerText(shown))
		}
		return nil
	}))
	switch {
	case err == nil:
		return c.Close()
	case shown != nil, !isRefusal(err):
		return err
	default:
		return errors.New("the connection was closed during the handshake: no joining node listens at that address")
	}
}

// ownerText names the owner of a certificate for an error message, without any
// verification.
func ownerText(cert *x509.Certificate) string {
	id, err := pki.IdentityOf(cert)
	if err != nil {
		return "a node that belongs to no cluster"
	}
	return fmt.Sprintf("node %s of cluster %s", id.Name, id.Cluster)
}

// respondToProbe presents the self-signed certificate to join/1 clients.
func (h *handshake) respondToProbe(hello *tls.ClientHelloInfo, proof *tls.Certificate) (*tls.Config, error) {
	if !slices.Contains(hello.SupportedProtos, ProtocolJoin) {
		return nil, h.refuse(ErrNoIdentity)
	}
	h.probed = true
	return h.serve(ProtocolJoin, *proof), nil
}

// IdentityAt returns the unverified identity in the certificate presented at the address. The error
// wraps ErrNoIdentity if the node there belongs to no cluster; the returned certificate is then its
// AnswerProbes certificate, or nil. A connection that is closed without a TLS alert is
// inconclusive, because a member that is shutting down may have closed it.
func IdentityAt(ctx context.Context, address string) (id Identity, shown *x509.Certificate, err error) {
	c := &Conn{}
	err = c.handshake(ctx, address, joinTimeout, clientConfig(ProtocolJoin, nil, func(cs tls.ConnectionState) (err error) {
		shown = cs.PeerCertificates[0]
		id, err = pki.IdentityOf(shown)
		return err
	}))
	if isAlert(err) || errors.Is(err, pki.ErrNoIdentity) {
		return Identity{}, shown, fmt.Errorf("%s: %w", address, ErrNoIdentity)
	}
	if err != nil {
		return Identity{}, nil, err
	}
	return id, shown, c.Close()
}
