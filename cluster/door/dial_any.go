package door

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/pki"
)

// identify records the identity of a join/1 client that presents a certificate from this cluster.
// Other clients are accepted anonymously.
func (h *handshake) identify(credentials *pki.Credentials, cs tls.ConnectionState) {
	id, err := h.door.verify(credentials, cs.PeerCertificates, x509.ExtKeyUsageClientAuth)
	if err == nil {
		h.peer, h.keyHash = id, pki.KeyHash(cs.PeerCertificates[0])
	}
}

// AnyNodeClient is a gRPC client over a single join/1 connection. It does not reconnect.
type AnyNodeClient struct {
	*grpc.ClientConn
	// Peer is the authenticated node at the address. It is not necessarily a member.
	Peer    Identity
	KeyHash []byte
}

// KeyKnown reports whether keyHash (SHA-256 of the SPKI) is the known key of the named node.
type KeyKnown func(name string, keyHash []byte) bool

// DialAny connects to whichever node of the cluster listens at the address, presenting this node's
// certificate. If the cluster has rotated its CA without this node, the peer is accepted only if
// its key is known. The caller must close the client.
func (d *Door) DialAny(ctx context.Context, address string, knows KeyKnown) (*AnyNodeClient, error) {
	credentials := d.credentials.Load()
	if credentials == nil {
		return nil, fmt.Errorf("greet %s: %w", address, ErrNoIdentity)
	}
	c := &Conn{door: d, protocol: ProtocolJoin, dialled: true}
	err := d.connect(ctx, c, address, clientConfig(ProtocolJoin, credentials, func(cs tls.ConnectionState) error {
		id, err := d.verify(credentials, cs.PeerCertificates, x509.ExtKeyUsageServerAuth)
		if unknown := (x509.UnknownAuthorityError{}); errors.As(err, &unknown) {
			id, err = acceptKnownKey(credentials, cs.PeerCertificates[0], knows, err)
		}
		if err != nil {
			return withOtherCluster(err, credentials, cs.PeerCertificates)
		}
		c.peer, c.keyHash = id, pki.KeyHash(cs.PeerCertificates[0])
		return nil
	}))
	if err != nil {
		return nil, fmt.Errorf("greet %s: %w", address, err)
	}
	conn, err := singleConnClient(c)
	if err != nil {
		return nil, fmt.Errorf("greet %s: %w", address, err)
	}
	return &AnyNodeClient{ClientConn: conn, Peer: c.peer, KeyHash: c.keyHash}, nil
}

// acceptKnownKey accepts a node of this cluster with an unknown CA if its key is known. Otherwise
// it returns the original verification error.
func acceptKnownKey(credentials *pki.Credentials, cert *x509.Certificate, knows KeyKnown, otherwise error) (Identity, error) {
	id, err := pki.IdentityOf(cert)
	if err != nil || id.Cluster != credentials.Identity.Cluster || id.Role != pki.RoleNode || !knows(id.Name, pki.KeyHash(cert)) {
		return Identity{}, otherwise
	}
	return id, nil
}

// OtherClusterError means that DialAny has reached a node of another cluster.
type OtherClusterError struct {
	// Cluster is the ID in the node's certificate. It is well-formed but unverified, so it is only
	// for messages.
	Cluster string
}

func (e *OtherClusterError) Error() string { return "the node belongs to cluster " + e.Cluster }

// withOtherCluster adds an OtherClusterError to a verification error if the chain names another cluster.
func withOtherCluster(refusal error, credentials *pki.Credentials, chain []*x509.Certificate) error {
	if len(chain) == 0 {
		return refusal
	}
	id, err := pki.IdentityOf(chain[0])
	if err != nil || id.Cluster == credentials.Identity.Cluster {
		return refusal
	}
	return fmt.Errorf("%w: %w", &OtherClusterError{Cluster: id.Cluster}, refusal)
}
