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

// ErrOtherNode means that another node answers at the address.
var ErrOtherNode = errors.New("another node answers there")

// AnswerProbes lets a door without credentials complete handshakes of join/1 with a certificate
// that the node's key has signed itself. So other nodes can check that they reach this node
// before it is a member. Nothing is served over such connections. The returned function ends
// it.
func (d *Door) AnswerProbes(proof tls.Certificate) (end func()) {
	d.proof.Store(&proof)
	return func() { d.proof.CompareAndSwap(&proof, nil) }
}

// ProbeKey checks that the node with this key (SHA-256 of its SPKI) answers at the address.
// The node may have a certificate of the cluster or wait to get one. The error wraps
// ErrOtherNode if another node answers.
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
		return errors.New("the connection was closed without a word: no node that waits to join listens there")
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

// answerProbe presents the self-signed certificate to clients of join/1.
func (h *handshake) answerProbe(hello *tls.ClientHelloInfo, proof *tls.Certificate) (*tls.Config, error) {
	if !slices.Contains(hello.SupportedProtos, ProtocolJoin) {
		return nil, h.refuse(ErrNoIdentity)
	}
	h.probed = true
	return h.serve(ProtocolJoin, *proof), nil
}

// IdentityAt returns who answers at the address with a certificate of a cluster, which is not
// verified. The error wraps ErrNoIdentity if a node answers that belongs to no cluster; shown is
// the certificate of AnswerProbes then, or nil. A connection that ends without a word tells
// nothing: a member that stops may have ended it.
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
