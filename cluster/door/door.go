package door

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/timing"
)

// Identity is the identity in a peer's certificate.
type Identity = pki.Identity

var (
	// ErrNoIdentity means that this node belongs to no cluster.
	ErrNoIdentity = errors.New("this node has no certificate: it belongs to no cluster yet")
	// ErrNoAddress means that the address of a node is not known.
	ErrNoAddress = errors.New("no address is known of this node")
	// ErrClosed means that the door was closed. It wraps net.ErrClosed.
	ErrClosed = fmt.Errorf("member door: %w", net.ErrClosed)
)

// Config configures a Door. The zero value works, but knows no addresses.
type Config struct {
	// Addresses returns the host:port of a node's member door. It is called for each new
	// connection.
	Addresses func(node string) (address string, ok bool)

	HandshakeTimeout time.Duration // limits each handshake. Default 5s.
	MaxHandshakes    int           // limits concurrent handshakes; hosts of members have as many places again. Default 128.
	MaxJoins         int           // limits open connections of join/1, with and without a certificate each. Default 32.
	Backlog          int           // limits the connections per protocol that wait for Accept. Default 64.

	Timing timing.Timing    // may lengthen the intervals of keepalives and reconnections
	Now    func() time.Time // the clock for the validity of certificates. Default time.Now.
	Log    *slog.Logger
	Reg    prometheus.Registerer
}

// MemberCheck returns an error if a node may not connect, because the committed state does
// not have its name, incarnation and key hash (SHA-256). An incarnation is a revision. A
// state that lags cannot have a node whose incarnation is above its own revision. It must
// accept such a node because the CA trusts it, or it would refuse the leader from which
// it could learn more.
type MemberCheck func(name string, incarnation uint64, keyHash []byte) error

// Door accepts connections on the member port, and makes connections to those of other
// nodes.
type Door struct {
	cfg      Config
	log      *slog.Logger
	metrics  *metrics
	refusals *refusals

	credentials atomic.Pointer[pki.Credentials]
	members     atomic.Pointer[MemberCheck]
	proof       atomic.Pointer[tls.Certificate] // for others that check the key of a node without credentials
	secret      atomic.Pointer[secretAccess]    // nil: secret/1 is not served
	held        chan struct{}                   // closed when connections are accepted; nil: from the beginning

	handshakes       chan struct{}   // one token per handshake in progress
	memberHandshakes chan struct{}   // the same, for hosts of members once handshakes is full
	ctx              context.Context // canceled by Close
	cancel           context.CancelFunc
	running          sync.WaitGroup

	mu              sync.Mutex
	closed          bool
	socket          net.Listener
	listeners       map[string]*listener
	conns           map[*Conn]struct{}
	anonymousJoins  int // without a certificate
	identifiedJoins int // with a certificate
	clients         map[string]*grpc.ClientConn
	hosts           map[string]string // the host of each member at its last connection, by name
}

// New makes a door that does not listen yet.
func New(cfg Config) *Door {
	if cfg.Addresses == nil {
		cfg.Addresses = func(string) (string, bool) { return "", false }
	}
	cfg.HandshakeTimeout = cmp.Or(cfg.HandshakeTimeout, 5*time.Second)
	cfg.MaxHandshakes = cmp.Or(cfg.MaxHandshakes, 128)
	cfg.MaxJoins = cmp.Or(cfg.MaxJoins, 32)
	cfg.Backlog = cmp.Or(cfg.Backlog, 64)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	life, end := context.WithCancel(context.Background())
	return &Door{
		cfg:              cfg,
		log:              cfg.Log,
		metrics:          newMetrics(cfg.Reg),
		refusals:         newRefusals(cfg.Log),
		handshakes:       make(chan struct{}, cfg.MaxHandshakes),
		memberHandshakes: make(chan struct{}, cfg.MaxHandshakes),
		ctx:              life,
		cancel:           end,
		listeners:        map[string]*listener{},
		conns:            map[*Conn]struct{}{},
		clients:          map[string]*grpc.ClientConn{},
		hosts:            map[string]string{},
	}
}

// Hold lets connections wait until release is called. It is called before Listen, by a node that
// cannot say yet whether it belongs to a cluster: whoever asks must not take it for one without.
func (d *Door) Hold() (release func()) {
	d.held = make(chan struct{})
	return sync.OnceFunc(func() { close(d.held) })
}

// Listen opens the port and begins to accept connections, with or without credentials.
func (d *Door) Listen(address string) error {
	socket, err := network.Listen(context.Background(), "tcp", address)
	if err != nil {
		return fmt.Errorf("open member door: %w", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || d.socket != nil {
		_ = socket.Close()
		if d.closed {
			return ErrClosed
		}
		return fmt.Errorf("open member door: it is open at %s", d.socket.Addr())
	}
	d.socket = socket
	d.running.Go(func() { d.accept(socket) })
	return nil
}

// Addr is the address of the port; nil before Listen.
func (d *Door) Addr() net.Addr {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.socket == nil {
		return nil
	}
	return d.socket.Addr()
}

// Listener returns the listener of one protocol. While it is open, each call returns the
// same one; after its Close, a new one. Connections of a protocol without a listener are
// refused.
func (d *Door) Listener(protocol string) net.Listener {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l := d.listeners[protocol]; l != nil {
		return l
	}
	l := newListener(d, protocol, d.cfg.Backlog)
	if d.closed {
		l.shut()
		return l
	}
	d.listeners[protocol] = l
	return l
}

// SetIdentity sets the credentials for all further handshakes. Open connections stay if
// they belong to the same cluster. With nil the door accepts nobody.
func (d *Door) SetIdentity(credentials *pki.Credentials) {
	d.credentials.Store(credentials)
	d.Recheck()
}

// Credentials returns the credentials of SetIdentity; nil if there are none.
func (d *Door) Credentials() *pki.Credentials { return d.credentials.Load() }

// SetMembers sets the check for members. Without it, nobody may connect by raft/1 or h2,
// and this node may dial every node that the CA trusts.
func (d *Door) SetMembers(members MemberCheck) {
	d.members.Store(&members)
	d.Recheck()
}

// Recheck closes the connections whose peers are no members any more and forgets nodes
// without an address. It returns the number of closed connections.
func (d *Door) Recheck() int {
	d.mu.Lock()
	conns := slices.Collect(maps.Keys(d.conns))
	nodes := slices.AppendSeq(slices.Collect(maps.Keys(d.clients)), maps.Keys(d.hosts))
	d.mu.Unlock()

	closed := 0
	for _, c := range conns {
		if err := d.checkOpen(c); err != nil {
			d.log.Info("member connection closed", "peer", c.peer.Name, "protocol", c.protocol, "reason", err)
			c.abort()
			closed++
		}
	}
	for _, node := range nodes {
		if _, ok := d.cfg.Addresses(node); !ok {
			d.Forget(node)
		}
	}
	return closed
}

// CloseProtocol closes all connections of one protocol, accepted and dialled.
func (d *Door) CloseProtocol(protocol string) {
	d.mu.Lock()
	conns := slices.Collect(maps.Keys(d.conns))
	d.mu.Unlock()
	for _, c := range conns {
		if c.protocol == protocol {
			c.abort()
		}
	}
}

// Close closes all connections, accepted and dialled, and waits for the door's
// goroutines. It may be called twice.
func (d *Door) Close() {
	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		d.running.Wait()
		return
	}
	d.closed = true
	d.cancel()
	socket, listeners, live, clients := d.socket, d.listeners, d.conns, d.clients
	d.listeners, d.conns, d.clients = map[string]*listener{}, map[*Conn]struct{}{}, map[string]*grpc.ClientConn{}
	d.mu.Unlock()

	if socket != nil {
		_ = socket.Close()
	}
	for _, c := range clients {
		_ = c.Close()
	}
	for c := range live {
		c.abort()
	}
	for _, l := range listeners {
		l.shut()
	}
	d.running.Wait()
}
