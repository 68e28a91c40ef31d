package door

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
)

// Protocols of the door, as ALPN names them.
const (
	ProtocolRaft = "raft/1"
	ProtocolGRPC = "h2"
	ProtocolJoin = "join/1"
	// ProtocolSecret is gRPC between nodes that have the cluster secret.
	ProtocolSecret = "secret/1"
)

var protocols = []string{ProtocolRaft, ProtocolGRPC, ProtocolJoin}

// maxJoinDuration limits connections of join/1, because their clients may have no
// certificate.
const maxJoinDuration = 2 * time.Minute

// isForMembers says whether only members may connect by a protocol.
func isForMembers(protocol string) bool {
	return protocol == ProtocolRaft || protocol == ProtocolGRPC
}

var (
	errBusy       = errors.New("too many handshakes in progress")
	errNotServed  = errors.New("this node does not serve the protocol yet")
	errBacklog    = errors.New("the backlog of the protocol is full")
	errManyJoins  = errors.New("too many joins at once")
	errNoProtocol = errors.New("the client asked for no protocol (ALPN)")
)

// accept accepts connections until the socket is closed.
func (d *Door) accept(socket net.Listener) {
	if d.held != nil {
		select {
		case <-d.held:
		case <-d.ctx.Done():
		}
	}
	for {
		raw, err := socket.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // no file descriptors left, or the peer has gone
			d.log.Warn("accept on member door", "err", err)
			select {
			case <-d.ctx.Done():
				return
			case <-time.After(50 * time.Millisecond):
			}
			continue
		}
		place := d.acquireHandshake(raw.RemoteAddr())
		if place == nil {
			d.refuse(raw, "", errBusy)
			continue
		}
		d.running.Go(func() { // accept itself is counted, so Close cannot have returned
			defer func() { <-place }()
			d.handle(raw)
		})
	}
}

// acquireHandshake reserves a place for a handshake and returns the channel to release
// it; nil if there is none. Some places are reserved for hosts of members, so that other
// clients cannot keep members out by occupying all places.
func (d *Door) acquireHandshake(from net.Addr) chan struct{} {
	select {
	case d.handshakes <- struct{}{}:
		return d.handshakes
	default:
	}
	if !d.isMemberHost(hostOf(from)) {
		return nil
	}
	select {
	case d.memberHandshakes <- struct{}{}:
		return d.memberHandshakes
	default:
		return nil
	}
}

// isMemberHost says whether a member was last connected from or to this host.
func (d *Door) isMemberHost(host string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, at := range d.hosts {
		if at == host {
			return true
		}
	}
	return false
}

func hostOf(a net.Addr) string {
	host, _, err := net.SplitHostPort(a.String())
	if err != nil {
		return a.String()
	}
	return host
}

// handle makes the handshake and passes the connection to the listener of its protocol.
func (d *Door) handle(raw net.Conn) {
	ctx, cancel := context.WithTimeout(d.ctx, d.cfg.HandshakeTimeout)
	defer cancel()

	h := &handshake{door: d}
	defer func() {
		if p := recover(); p != nil { // a connection fails only itself
			d.refuse(raw, h.protocol, fmt.Errorf("panic: %v", p))
		}
	}()
	below := newBufferedConn(raw)
	conn := tls.Server(below, &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: h.config})
	if err := conn.HandshakeContext(ctx); err != nil {
		d.refuse(raw, h.protocol, h.reason(err))
		return
	}
	if h.probed {
		_ = conn.Close()
		return
	}
	if h.protocol == ProtocolSecret {
		if err := d.secret.Load().checkSecret(ctx, conn); err != nil {
			d.refuse(raw, h.protocol, err)
			return
		}
	}
	c := &Conn{Conn: conn, buffered: below, door: d, protocol: h.protocol, peer: h.peer, keyHash: h.keyHash}
	if err := d.register(c); err != nil {
		d.refuse(raw, h.protocol, err)
		return
	}
	if err := d.deliver(ctx, c); err != nil {
		c.abort()
		d.refuse(raw, h.protocol, err)
		return
	}
	d.metrics.accepted.WithLabelValues(h.protocol).Inc()
}

// register adds the connection to the open ones. Then it checks the peer again, because
// the state may have changed since the handshake, and Recheck does not see connections
// that are not registered.
func (d *Door) register(c *Conn) error {
	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		return ErrClosed
	}
	if !isForMembers(c.protocol) && !c.dialled {
		// Clients without a certificate have a limit of their own, so that they cannot
		// keep nodes out.
		of := &d.anonymousJoins
		if c.peer != (Identity{}) {
			of = &d.identifiedJoins
		}
		if *of >= d.cfg.MaxJoins {
			d.mu.Unlock()
			return errManyJoins
		}
		*of++
		c.expiry = time.AfterFunc(maxJoinDuration, c.abort)
	}
	d.conns[c] = struct{}{}
	if isForMembers(c.protocol) {
		d.hosts[c.peer.Name] = hostOf(c.RemoteAddr())
	}
	d.metrics.open.WithLabelValues(c.protocol).Inc()
	d.mu.Unlock()
	if err := d.checkOpen(c); err != nil {
		c.abort()
		return err
	}
	return nil
}

func (d *Door) unregister(c *Conn) {
	d.metrics.open.WithLabelValues(c.protocol).Dec()
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.conns, c)
	if c.expiry != nil {
		c.expiry.Stop()
		if c.peer != (Identity{}) {
			d.identifiedJoins--
		} else {
			d.anonymousJoins--
		}
	}
}

// deliver passes the connection to the listener. If its backlog is full, it waits for at
// most the rest of the handshake's time.
func (d *Door) deliver(ctx context.Context, c *Conn) error {
	d.mu.Lock()
	l := d.listeners[c.protocol]
	d.mu.Unlock()
	if l == nil {
		return errNotServed
	}
	select {
	case l.conns <- c:
	case <-l.closed:
		return errNotServed
	case <-ctx.Done():
		return errBacklog
	}
	// A listener that was closed meanwhile accepts nothing any more.
	select {
	case <-l.closed:
		l.drain()
	default:
	}
	return nil
}

// refuse closes a connection and logs the reason, at a limited rate.
func (d *Door) refuse(raw net.Conn, protocol string, reason error) {
	_ = raw.Close()
	if protocol == "" {
		protocol = "none"
	}
	d.metrics.refused.WithLabelValues(protocol).Inc()
	select {
	case <-d.ctx.Done(): // the door is closing, which is no news
	default:
		d.refusals.report(d.cfg.Now(), raw.RemoteAddr(), protocol, reason)
	}
}

// handshake is the state of one TLS handshake.
type handshake struct {
	door     *Door
	protocol string
	peer     Identity
	keyHash  []byte
	refusal  error
	// probed says that the client only wanted a proof of this node's key.
	probed bool
}

// config selects the protocol and the credentials for a client. Without this check
// crypto/tls would accept a client that offers only http/1.1, without any protocol.
func (h *handshake) config(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if slices.Contains(hello.SupportedProtos, ProtocolSecret) {
		return h.answerSecret()
	}
	credentials := h.door.credentials.Load()
	if proof := h.door.proof.Load(); credentials == nil && proof != nil {
		return h.answerProbe(hello, proof)
	}
	if credentials == nil {
		return nil, h.refuse(ErrNoIdentity)
	}
	if len(hello.SupportedProtos) == 0 {
		return nil, h.refuse(errNoProtocol)
	}
	at := slices.IndexFunc(protocols, func(p string) bool { return slices.Contains(hello.SupportedProtos, p) })
	if at < 0 {
		return nil, h.refuse(fmt.Errorf("it asked for the protocol %.64q, want one of %q", hello.SupportedProtos[0], protocols))
	}
	cfg := h.serve(protocols[at], credentials.Certificate)
	cfg.ClientAuth = tls.RequestClientCert // verified below, which gives a reason for the log
	if h.protocol == ProtocolJoin {
		cfg.VerifyConnection = func(cs tls.ConnectionState) error { h.identify(credentials, cs); return nil }
	} else {
		cfg.VerifyConnection = func(cs tls.ConnectionState) error { return h.refuse(h.verify(credentials, cs)) }
	}
	return cfg, nil
}

// serve selects the protocol, and returns the TLS configuration that presents a certificate for it.
func (h *handshake) serve(protocol string, certificate tls.Certificate) *tls.Config {
	h.protocol = protocol
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{certificate},
		NextProtos:   []string{protocol},
		// Small first records help browsers only.
		DynamicRecordSizingDisabled: true,
		SessionTicketsDisabled:      true, // each connection must be checked against the current state
	}
}

func (h *handshake) verify(credentials *pki.Credentials, cs tls.ConnectionState) error {
	id, err := h.door.verify(credentials, cs.PeerCertificates, x509.ExtKeyUsageClientAuth)
	if err != nil {
		return err
	}
	h.peer, h.keyHash = id, pki.KeyHash(cs.PeerCertificates[0])
	return h.door.checkMember(id, h.keyHash, false)
}

func (h *handshake) refuse(err error) error {
	h.refusal = err
	return err
}

// reason returns the door's own reason for a refusal, if there is one, instead of the TLS
// error.
func (h *handshake) reason(err error) error {
	if h.refusal != nil {
		return h.refusal
	}
	return fmt.Errorf("handshake: %w", err)
}
