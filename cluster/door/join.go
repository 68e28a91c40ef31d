package door

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/pki"
)

// joinTimeout limits the time to connect to a cluster that a node wants to join.
const joinTimeout = 5 * time.Second

// MismatchError means that the server's CA does not match the CA hash in the token. The token was
// not sent.
type MismatchError struct {
	Address   string
	Want      pki.Fingerprint
	Presented []pki.Fingerprint // CAs in the server's certificate chain
}

func (e *MismatchError) Error() string {
	shown := "no CA"
	if len(e.Presented) > 0 {
		shown = "CA sha256 " + e.Presented[0].Short() + "…"
	}
	return fmt.Sprintf("%s presented %s, the token expects %s…: it belongs to another cluster, or the cluster was recreated; the token was not sent",
		e.Address, shown, e.Want.Short())
}

// JoinDial connects a node without a certificate to a member. The server's certificate
// must be signed by the CA with that fingerprint and name a node.
func JoinDial(ctx context.Context, address string, ca pki.Fingerprint) (*Conn, error) {
	c := &Conn{protocol: ProtocolJoin, dialled: true}
	err := c.handshake(ctx, address, joinTimeout, clientConfig(ProtocolJoin, nil, func(cs tls.ConnectionState) (err error) {
		c.peer, err = verifyPinned(cs.PeerCertificates, address, ca)
		return err
	}))
	if mismatch, ok := errors.AsType[*MismatchError](err); ok {
		return nil, mismatch
	}
	if err != nil {
		return nil, fmt.Errorf("dial %s to join: %w", address, err)
	}
	return c, nil
}

// verifyPinned finds the CA with the given fingerprint in the server's chain and verifies the
// server against only that CA.
func verifyPinned(chain []*x509.Certificate, address string, ca pki.Fingerprint) (Identity, error) {
	mismatch := &MismatchError{Address: address, Want: ca}
	for at, cert := range chain {
		if at == 0 || !cert.IsCA {
			continue
		}
		if pki.FingerprintOf(cert) != ca {
			mismatch.Presented = append(mismatch.Presented, pki.FingerprintOf(cert))
			continue
		}
		id, err := pki.NewBundle(cert).Verify(chain, x509.ExtKeyUsageServerAuth, time.Now())
		if err != nil {
			return Identity{}, err
		}
		if id.Role != pki.RoleNode {
			return Identity{}, fmt.Errorf("the server's certificate has the role %s, want %s", id.Role, pki.RoleNode)
		}
		return id, nil
	}
	return Identity{}, mismatch
}

// JoinClient returns a gRPC client over a connection from JoinDial. It does not reconnect.
func JoinClient(ctx context.Context, address string, ca pki.Fingerprint) (*grpc.ClientConn, error) {
	only, err := JoinDial(ctx, address, ca)
	if err != nil {
		return nil, err
	}
	conn, err := singleConnClient(only)
	if err != nil {
		return nil, fmt.Errorf("dial %s to join: %w", address, err)
	}
	return conn, nil
}
