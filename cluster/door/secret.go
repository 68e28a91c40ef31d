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
	ErrOtherSecret = errors.New("the peer has a different cluster secret")
	// ErrNoSecret means that the peer does not accept cluster secret authentication.
	ErrNoSecret = errors.New("the peer does not accept a cluster secret: check its log, and that it was started with --cluster-secret-file")
)

// bindingLabel is the TLS exporter label (RFC 8446, 7.5) that binds a proof of the cluster secret
// to one connection.
const bindingLabel = "EXPORTER-muster-cluster-secret"

// secretAccess holds the state needed to serve secret/1 connections.
type secretAccess struct {
	read func() (pki.Secrets, error)
	// certificate only serves to complete the TLS handshake. Peers do not verify it, because the
	// proofs of the secret are bound to the connection.
	certificate tls.Certificate
}

// ServeSecret accepts secret/1 connections from nodes that share a secret with this node. read is
// called on every connection to get the current secrets.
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

// respondToSecret returns the TLS configuration for a secret/1 client.
func (h *handshake) respondToSecret() (*tls.Config, error) {
	access := h.door.secret.Load()
	if access == nil {
		return nil, h.refuse(errors.New("this node has no cluster secret"))
	}
	return h.serve(ProtocolSecret, access.certificate), nil
}

// checkSecret reads the client's proofs that it has a cluster secret. It responds with this node's
// proof of the secret that both share, or with zeros if they share none. No other data is exchanged
// before this.
func (a *secretAccess) checkSecret(ctx context.Context, conn *tls.Conn) error {
	binding, end, err := bind(ctx, conn)
	if err != nil {
		return err
	}
	defer end()
	secrets, err := a.read()
	if err != nil {
		return fmt.Errorf("read this node's cluster secret: %w", err)
	}
	proofs := make([]byte, 2*pki.ProofBytes)
	if _, err := io.ReadFull(conn, proofs); err != nil {
		return fmt.Errorf("read proof of the cluster secret: %w", err)
	}
	common, ok := secrets.Proved(pki.ClientSide, binding, proofs)
	if _, err := conn.Write(common.Proofs(pki.ServerSide, binding)[:pki.ProofBytes]); err != nil {
		return fmt.Errorf("send proof of the cluster secret: %w", err)
	}
	if !ok {
		return ErrOtherSecret
	}
	return nil
}

// bind returns the TLS keying material that ties proofs of the cluster secret to this connection.
// It also applies ctx's cancellation to the connection until the returned function is called.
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

// SecretClient returns a gRPC client to a node that shares a secret with this node. It does not
// reconnect. The error wraps ErrOtherSecret or ErrNoSecret if the node is reachable but does not
// accept the secret.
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
	return singleConnClient(c)
}

// proveSecret sends the proofs of this node's secrets and verifies the server's proof.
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

// explainSecret converts the peer's refusal of a secret/1 connection to ErrNoSecret.
func explainSecret(err error) error {
	if isRefusal(err) {
		return ErrNoSecret
	}
	return err
}

// isRefusal reports whether the peer closed the connection after accepting it, or aborted the
// handshake with a TLS alert.
func isRefusal(err error) bool {
	return isAlert(err) || errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
}

// isAlert reports whether the peer aborted the handshake with a TLS alert.
func isAlert(err error) bool {
	var network *net.OpError
	var alert tls.AlertError
	return errors.As(err, &alert) || errors.As(err, &network) && network.Op == "remote error"
}
