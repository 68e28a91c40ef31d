package door

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/pki"
)

// DialServer connects to a node at the address that Config.Addresses returns. The peer must present
// a certificate from this cluster that names the node. In TLS 1.3 the client finishes the handshake
// before the server has verified it, so a refusal surfaces on the first read. The connection is
// closed when the door closes, or when Recheck finds that the peer is no longer a member.
//
// server selects one of the node's Raft server identities, in the form of a host name; "" selects
// any. The peer reads it from Conn.TargetServer.
func (d *Door) DialServer(ctx context.Context, protocol, node, server string) (net.Conn, error) {
	address, ok := d.cfg.Addresses(node)
	if !ok {
		return nil, fmt.Errorf("dial %s: %w", node, ErrNoAddress)
	}
	return d.dial(ctx, protocol, address, node, server)
}

// dial connects to a node and sends server, if set, as the TLS server name (SNI).
func (d *Door) dial(ctx context.Context, protocol, address, node, server string) (net.Conn, error) {
	credentials := d.credentials.Load()
	if credentials == nil {
		return nil, fmt.Errorf("dial %s at %s: %w", node, address, ErrNoIdentity)
	}
	c := &Conn{door: d, protocol: protocol, dialled: true}
	cfg := clientConfig(protocol, credentials, func(cs tls.ConnectionState) error {
		id, err := d.verify(credentials, cs.PeerCertificates, x509.ExtKeyUsageServerAuth)
		if err != nil {
			return err
		}
		if id.Name != node {
			return fmt.Errorf("reached node %s, want %s", id.Name, node)
		}
		c.peer, c.keyHash = id, pki.KeyHash(cs.PeerCertificates[0])
		return d.checkMember(id, c.keyHash, true)
	})
	if protocol == ProtocolRaft { // remnant for 0.9.0, which selects raft/2 only if the client also offers raft/1
		cfg.NextProtos = append(cfg.NextProtos, "raft/1")
	}
	cfg.ServerName = server
	if err := d.connect(ctx, c, address, cfg); err != nil {
		return nil, fmt.Errorf("dial %s at %s: %w", node, address, err)
	}
	return c, nil
}

// connect establishes and registers the connection c. cfg.VerifyConnection must set c.peer.
func (d *Door) connect(ctx context.Context, c *Conn, address string, cfg *tls.Config) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(d.ctx, cancel)()
	if err := c.handshake(ctx, address, d.cfg.HandshakeTimeout, cfg); err != nil {
		return err
	}
	if err := d.register(c); err != nil {
		_ = c.NetConn().Close()
		return err
	}
	return nil
}

// clientConfig returns the TLS configuration for dialing. verify replaces the server verification
// of crypto/tls, because nodes are not identified by host name. credentials is nil if this node has
// no certificate.
func clientConfig(protocol string, credentials *pki.Credentials, verify func(tls.ConnectionState) error) *tls.Config {
	cfg := &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		NextProtos:                  []string{protocol},
		DynamicRecordSizingDisabled: true,
		InsecureSkipVerify:          true, //nolint:gosec // the verify callback checks the certificates instead
		VerifyConnection:            verify,
	}
	if credentials != nil {
		cfg.Certificates = []tls.Certificate{credentials.Certificate}
	}
	return cfg
}

// handshake dials the address and performs the client handshake. The timeout starts after the DNS
// lookup.
func (c *Conn) handshake(ctx context.Context, address string, timeout time.Duration, cfg *tls.Config) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	addresses, err := Lookup(ctx, cmp.Or(host, "localhost"))
	if err != nil {
		return &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var from net.Addr
	if c.door != nil {
		from = c.door.Addr()
	}
	raw, err := dialFirst(ctx, from, addresses, port)
	if err != nil {
		return err
	}
	below := newBufferedConn(raw)
	conn := tls.Client(below, cfg)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return err
	}
	if got := conn.ConnectionState().NegotiatedProtocol; got != cfg.NextProtos[0] {
		_ = raw.Close()
		return fmt.Errorf("the server does not support %s", cfg.NextProtos[0])
	}
	c.Conn, c.buffered = conn, below
	return nil
}

var errNoReconnect = errors.New("the connection is closed, and this client does not reconnect")

// singleConnClient returns a gRPC client over one connection. It does not reconnect.
func singleConnClient(only *Conn) (*grpc.ClientConn, error) {
	var used atomic.Bool
	conn, err := grpc.NewClient("passthrough:///"+only.peer.Name,
		grpc.WithTransportCredentials(doorCredentials{}),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			if used.Swap(true) {
				return nil, errNoReconnect
			}
			return only, nil
		}),
		grpc.WithIdleTimeout(0), grpc.WithDisableServiceConfig(),
	)
	if err != nil {
		_ = only.Close()
		return nil, err
	}
	conn.Connect()
	return conn, nil
}
