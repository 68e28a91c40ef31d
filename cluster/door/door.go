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
	ErrNoIdentity = errors.New("this node has no certificate: it has not joined a cluster yet")
	// ErrNoAddress means that the address of a node is not known.
	ErrNoAddress = errors.New("the node's address is unknown")
	// ErrClosed means that the door was closed. It wraps net.ErrClosed.
	ErrClosed = fmt.Errorf("member port: %w", net.ErrClosed)
)

// Config configures a Door. With the zero value the door cannot resolve any node's address.
type Config struct {
	// Addresses returns the host:port of a node's member door. It is called for each new
	// connection.
	Addresses func(node string) (address string, ok bool)

	HandshakeTimeout time.Duration // timeout of each handshake; default 5s
	MaxHandshakes    int           // limit on concurrent handshakes, with as many again reserved for members' hosts; default 128
	MaxJoins         int           // limit on open join/1 connections, counted separately with and without a certificate; default 32
	Backlog          int           // limit on connections waiting for Accept, per protocol; default 64

	Timing timing.Timing    // test timing settings, which may lengthen the keepalive and reconnect intervals
	Now    func() time.Time // clock for checking certificate validity; default time.Now
	Log    *slog.Logger
	Reg    prometheus.Registerer
}

// MemberCheck returns an error if a node may not connect because the committed state does not
// contain its name, incarnation and key hash (SHA-256). A node's incarnation is the control state
// revision at which it joined, so a lagging state cannot contain a node whose incarnation exceeds
// the state's own revision. The check must accept such a node based on its certificate alone, or it
// could refuse the leader that it needs in order to catch up.
type MemberCheck func(name string, incarnation uint64, keyHash []byte) error

// Door accepts connections on the member port and dials the member ports of other nodes.
type Door struct {
	cfg      Config
	log      *slog.Logger
	metrics  *metrics
	refusals *refusals

	credentials atomic.Pointer[pki.Credentials]
	members     atomic.Pointer[MemberCheck]
	proof       atomic.Pointer[tls.Certificate] // self-signed certificate that proves the node's key before it has credentials
	secret      atomic.Pointer[secretAccess]    // credentials for nodes that authenticate with the cluster secret; nil if they are not accepted
	held        chan struct{}                   // closed to start accepting connections; nil if Hold was not called

	handshakes       chan struct{}   // semaphore for handshakes in progress
	memberHandshakes chan struct{}   // extra handshake permits for members' hosts, used when the general permits run out
	ctx              context.Context // canceled by Close
	cancel           context.CancelFunc
	running          sync.WaitGroup

	mu              sync.Mutex
	closed          bool
	socket          net.Listener
	listeners       map[string]*listener
	conns           map[*Conn]struct{}
	anonymousJoins  int // open join/1 connections without a certificate
	identifiedJoins int // open join/1 connections with a certificate
	clients         map[string]*grpc.ClientConn
	hosts           map[string]string // remote host of each member's latest connection, by member name
}

// New returns a door that is not listening yet.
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

// Hold delays accepting connections until release is called. A node calls it before Listen while it
// does not yet know whether it belongs to a cluster, so that peers do not mistake it for a node
// without a cluster.
func (d *Door) Hold() (release func()) {
	d.held = make(chan struct{})
	return sync.OnceFunc(func() { close(d.held) })
}

// Listen opens the port and starts accepting connections, with or without credentials.
func (d *Door) Listen(address string) error {
	socket, err := network.Listen(context.Background(), "tcp", address)
	if err != nil {
		return fmt.Errorf("open member port: %w", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || d.socket != nil {
		_ = socket.Close()
		if d.closed {
			return ErrClosed
		}
		return fmt.Errorf("open member port: already listening on %s", d.socket.Addr())
	}
	d.socket = socket
	d.running.Go(func() { d.accept(socket) })
	return nil
}

// Addr returns the listen address, or nil before Listen.
func (d *Door) Addr() net.Addr {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.socket == nil {
		return nil
	}
	return d.socket.Addr()
}

// Listener returns the listener for a protocol. Repeated calls return the same listener until it is
// closed. Connections for a protocol without a listener are refused.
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

// SetIdentity sets the credentials for future handshakes. Open connections are kept if they belong
// to the same cluster. With nil credentials the door refuses connections.
func (d *Door) SetIdentity(credentials *pki.Credentials) {
	d.credentials.Store(credentials)
	d.Recheck()
}

// Credentials returns the credentials set by SetIdentity, or nil.
func (d *Door) Credentials() *pki.Credentials { return d.credentials.Load() }

// SetMembers sets the membership check. Until it is set, incoming raft/2 and h2 connections are
// refused, and this node may dial any node that the CA trusts.
func (d *Door) SetMembers(members MemberCheck) {
	d.members.Store(&members)
	d.Recheck()
}

// Recheck closes connections whose peers are no longer members, and forgets nodes that have no
// address. It returns the number of closed connections.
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
