package door

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/pki"
)

var (
	// ErrOtherSecret means that the two nodes have no cluster secret in common.
	ErrOtherSecret = errors.New("it has another cluster secret")
	// ErrNoSecret means that the other node takes part in no cluster by a secret.
	ErrNoSecret = errors.New("it does not answer to a cluster secret: its log says why, or it was started without --cluster-secret-file")
)

// bindingLabel names what the proofs of a connection are bound to (RFC 8446, 7.5).
const bindingLabel = "EXPORTER-muster-cluster-secret"

// secretAccess is how this node proves the cluster secret to others.
type secretAccess struct {
	read func() (pki.Secrets, error)
	// certificate is for the handshake only, on a node without credentials: nobody verifies
	// it, because the proofs are bound to the connection.
	certificate tls.Certificate
}

// ServeSecret lets nodes connect by secret/1 that have a secret in common with this one.
// read returns the current secrets for each connection.
func (d *Door) ServeSecret(read func() (pki.Secrets, error)) error {
	key, err := pki.NewKey()
	if err != nil {
		return err
	}
	certificate, err := key.SelfSigned("cluster secret", d.cfg.Now())
	if err != nil {
		return err
	}
	d.secret.Store(&secretAccess{read, certificate})
	return nil
}

// answerSecret is the TLS configuration for a client of secret/1.
func (h *handshake) answerSecret() (*tls.Config, error) {
	access := h.door.secret.Load()
	if access == nil {
		return nil, h.refuse(errors.New("this node has no cluster secret"))
	}
	return h.serve(ProtocolSecret, access.certificate), nil
}

// checkSecret reads the client's proofs and answers with one of the secret that both have,
// or with zeros. Nothing else is said before.
func (a *secretAccess) checkSecret(ctx context.Context, conn *tls.Conn) error {
	binding, end, err := bind(ctx, conn)
	if err != nil {
		return err
	}
	defer end()
	secrets, err := a.read()
	if err != nil {
		return fmt.Errorf("this node's cluster secret: %w", err)
	}
	proofs := make([]byte, 2*pki.ProofBytes)
	if _, err := io.ReadFull(conn, proofs); err != nil {
		return fmt.Errorf("proof of the cluster secret: %w", err)
	}
	common, ok := secrets.Proved(pki.ClientSide, binding, proofs)
	if _, err := conn.Write(common.Proofs(pki.ServerSide, binding)[:pki.ProofBytes]); err != nil {
		return fmt.Errorf("proof of the cluster secret: %w", err)
	}
	if !ok {
		return ErrOtherSecret
	}
	return nil
}

// bind returns what binds proofs to this connection, and limits the time to exchange them.
func bind(ctx context.Context, conn *tls.Conn) (binding []byte, end func(), err error) {
	state := conn.ConnectionState()
	if binding, err = state.ExportKeyingMaterial(bindingLabel, nil, pki.ProofBytes); err != nil {
		return nil, nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	return binding, func() {
		if stop() {
			_ = conn.SetDeadline(time.Time{})
		}
	}, nil
}

// SecretClient returns a gRPC client to a node that has a secret in common with this one. It
// does not reconnect. The error wraps ErrOtherSecret or ErrNoSecret if the node answers, but
// not to this secret.
func SecretClient(ctx context.Context, address string, secrets pki.Secrets) (*grpc.ClientConn, error) {
	c := &Conn{protocol: ProtocolSecret, dialled: true}
	if err := c.handshake(ctx, address, joinTimeout, clientConfig(ProtocolSecret, nil, nil)); err != nil {
		return nil, explainSecret(err)
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	if err := c.proveSecret(ctx, secrets); err != nil {
		_ = c.NetConn().Close()
		return nil, err
	}
	return clientOver(c)
}

// proveSecret sends the proofs of this node's secrets and checks the answer.
func (c *Conn) proveSecret(ctx context.Context, secrets pki.Secrets) error {
	binding, end, err := bind(ctx, c.Conn)
	if err != nil {
		return err
	}
	defer end()
	if _, err := c.Conn.Write(secrets.Proofs(pki.ClientSide, binding)); err != nil {
		return explainSecret(err)
	}
	answer := make([]byte, pki.ProofBytes)
	if _, err := io.ReadFull(c.Conn, answer); err != nil {
		return explainSecret(err)
	}
	if _, ok := secrets.Proved(pki.ServerSide, binding, answer); !ok {
		return ErrOtherSecret
	}
	return nil
}

// explainSecret says that the other side refused secret/1.
func explainSecret(err error) error {
	if isRefusal(err) {
		return ErrNoSecret
	}
	return err
}

// isRefusal says whether a door has accepted a connection and closed it, or ended the handshake
// with an alert.
func isRefusal(err error) bool {
	return isAlert(err) || errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
}

// isAlert says whether the other side has ended the handshake with an alert.
func isAlert(err error) bool {
	var network *net.OpError
	var alert tls.AlertError
	return errors.As(err, &alert) || errors.As(err, &network) && network.Op == "remote error"
}
