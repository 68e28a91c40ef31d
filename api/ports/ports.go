package ports

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/listener"
	"github.com/muster-metrics/muster/api/otlpgrpc"
	"github.com/muster-metrics/muster/api/tlsconfig"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cluster/state"
)

// drainTime is how long shutdown waits for in-flight requests.
const drainTime = 15 * time.Second

// maxSocketPath is the maximum length of a Unix socket path in bytes: 107 on Linux.
const maxSocketPath = len(unix.RawSockaddrUnix{}.Path) - 1

// Config holds the addresses and TLS settings of a node's ports.
type Config struct {
	Node          string // name of this node
	Advertise     string // host at which other nodes reach this node
	AdvertisePort string // member port that other nodes dial; "" means the listening port
	// Write, HTTP, GRPC and Peer are the listen addresses of the write, operator, store and member ports.
	Write, HTTP, GRPC, Peer string
	OTLP                    string // listen address for OTLP over gRPC; "" disables it
	Socket                  string // path of the Unix socket

	WebConfig string // path of the web configuration; "" selects the node's certificate
	StoreTLS  tlsconfig.Store
	// State and Now are used to verify client certificates on the store port.
	State func() *state.State
	Now   func() time.Time

	Log *slog.Logger
	Reg prometheus.Registerer
}

// Services are the handlers and gRPC servers behind the ports.
type Services struct {
	Write    http.Handler // handler of the write port; also serves the exports that arrive on the OTLP port
	Operator http.Handler // handler of the operator port and the Unix socket
	Members  *grpc.Server
	// NewStore builds the server of the store port with the given TLS options.
	NewStore func([]grpc.ServerOption) *grpc.Server
	// Uncompressed marks the context of an OTLP request whose body is not compressed.
	Uncompressed func(context.Context) context.Context
	// TLSFailed is called when a client of a port that accepts writes fails because of TLS.
	TLSFailed func(reason string)
}

// Addresses lists the addresses that the node listens on. Scripts read them from addresses.json,
// for example after starting a node with port 0.
type Addresses struct {
	Node  string `json:"node"`
	Write string `json:"remote_write"`
	HTTP  string `json:"http"`
	GRPC  string `json:"grpc"`
	Peer  string `json:"peer"`
	OTLP  string `json:"otlp_grpc,omitempty"`
}

// Ports holds the listeners and servers for a node's ports and its Unix socket.
type Ports struct {
	cfg       Config
	log       *slog.Logger
	peer      *door.Door
	services  Services
	listeners map[string]net.Listener

	write, operator *http.Server
	otlp            *http.Server // nil if OTLP over gRPC is disabled
	store           *grpc.Server
	web             *tlsconfig.WebFile // nil without --web.config.file

	refusals     map[string]*listener.RefusalLog // by listener name
	certificates servedCertificates
}

// New returns ports that are not bound yet. The peer argument is the port for traffic between
// members, which the caller closes.
func New(cfg Config, peer *door.Door) *Ports {
	return &Ports{cfg: cfg, log: cfg.Log, peer: peer, listeners: map[string]net.Listener{}}
}

// Attach sets the services behind the ports. It must be called before Open. It is separate from New
// because the services need the advertised addresses.
func (p *Ports) Attach(s Services) {
	p.services = s
	p.observeTLS()
	p.write = listener.NewHTTPServer(s.Write, p.refusals["write"])
	p.operator = listener.NewHTTPServer(s.Operator, p.refusals["http"])
	p.operator.ConnContext = admin.ConnContext
}

// GRPCServers returns the gRPC servers of the store port and the member port.
func (p *Ports) GRPCServers() (store, members *grpc.Server) { return p.store, p.services.Members }

// Open binds the ports and the Unix socket, and builds the OTLP and store servers. The caller must
// call Close even if Open fails.
func (p *Ports) Open(ctx context.Context) error {
	if err := p.bind(ctx); err != nil {
		return err
	}
	if p.cfg.OTLP != "" {
		p.otlp = otlpgrpc.NewServer(p.write.Handler, p.services.Uncompressed, p.refusals["otlp"])
	}
	if err := p.wrapTLS(); err != nil {
		return err
	}
	opts, err := p.cfg.StoreTLS.ServerOptions(p.peer.Credentials, p.cfg.State, p.cfg.Now, p.refusals["grpc"])
	if err != nil {
		return err
	}
	p.store = p.services.NewStore(opts)
	return p.bindSocket(ctx, p.cfg.Socket)
}

// bind listens on all TCP ports.
func (p *Ports) bind(ctx context.Context) error {
	var errs []error // collect all bind errors, because another server may be using every one of the ports
	for name, address := range map[string]string{"write": p.cfg.Write, "http": p.cfg.HTTP, "grpc": p.cfg.GRPC, "otlp": p.cfg.OTLP} {
		if address == "" && name == "otlp" {
			continue
		}
		l, err := network.Listen(ctx, "tcp", address)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", doorFlags[name], err))
			continue
		}
		limited := listener.NewLimited(l, listener.ConnectionLimit(), p.log.With("door", doorNames[name]))
		limited.Register(p.cfg.Reg, doorNames[name])
		p.listeners[name] = limited
	}
	if err := p.peer.Listen(p.cfg.Peer); err != nil {
		errs = append(errs, fmt.Errorf("--peer.address: %w", err))
	}
	return errors.Join(errs...)
}

var doorFlags = map[string]string{"write": "--remote-write.address", "http": "--http.address", "grpc": "--grpc.address", "otlp": "--otlp.grpc-address"}

var doorNames = map[string]string{"write": "write", "http": "operator", "grpc": "store", "otlp": "OTLP"}

// bindSocket listens on the Unix socket. A socket file left by a killed process is safe to remove,
// because this process holds the lock on the data directory.
func (p *Ports) bindSocket(ctx context.Context, path string) error {
	if full, err := filepath.Abs(path); err == nil && len(full) <= maxSocketPath {
		path = full // an absolute path lets commands run from other directories find the socket in /proc/net/unix
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	l, err := network.Listen(ctx, "unix", path)
	if err != nil {
		return fmt.Errorf("listen on Unix socket: %w (a socket path is limited to %d bytes; try a shorter --data-dir)", err, maxSocketPath)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		l.Close()
		return err
	}
	p.listeners["socket"] = l
	return nil
}

// httpServers returns the HTTP servers, keyed by listener name.
func (p *Ports) httpServers() map[string]*http.Server {
	servers := map[string]*http.Server{"write": p.write, "http": p.operator}
	if p.otlp != nil {
		servers["otlp"] = p.otlp
	}
	return servers
}

// Addresses returns the addresses that the ports are bound to. It must be called after Open.
func (p *Ports) Addresses() Addresses {
	a := Addresses{
		Node: p.cfg.Node, Write: p.listeners["write"].Addr().String(), HTTP: p.listeners["http"].Addr().String(),
		GRPC: p.listeners["grpc"].Addr().String(), Peer: p.peer.Addr().String(),
	}
	if l := p.listeners["otlp"]; l != nil {
		a.OTLP = l.Addr().String()
	}
	return a
}

// Advertised returns a function that yields the address at which other nodes reach a port, or ""
// while the port is not bound. The port is "write", "http", "grpc" or "peer".
func (p *Ports) Advertised(door string) func() string {
	return func() string {
		var at net.Addr
		if l := p.listeners[door]; l != nil {
			at = l.Addr()
		} else if door == "peer" {
			at = p.peer.Addr()
		}
		tcp, ok := at.(*net.TCPAddr)
		if !ok {
			return ""
		}
		if door == "peer" && p.cfg.AdvertisePort != "" {
			return net.JoinHostPort(p.cfg.Advertise, p.cfg.AdvertisePort)
		}
		return net.JoinHostPort(p.cfg.Advertise, strconv.Itoa(tcp.Port))
	}
}

// Serve starts serving all listeners in g. They run until they are closed.
func (p *Ports) Serve(g *errgroup.Group) {
	servers := p.httpServers()
	servers["socket"] = p.operator
	for name, s := range servers {
		g.Go(func() error {
			if err := s.Serve(p.listeners[name]); !errors.Is(err, http.ErrServerClosed) {
				return fmt.Errorf("serve %s listener: %w", name, err)
			}
			return nil
		})
	}
	g.Go(func() error { return serveGRPC(p.store, p.listeners["grpc"]) })
	g.Go(func() error { return serveGRPC(p.services.Members, p.peer.Listener(door.ProtocolGRPC)) })
}

// serveGRPC serves until the server is stopped. A stop before Serve has started is not an error.
func serveGRPC(s *grpc.Server, l net.Listener) error {
	if err := s.Serve(l); !errors.Is(err, grpc.ErrServerStopped) && !errors.Is(err, door.ErrClosed) {
		return err
	}
	return nil
}

// Reload reads the files that may change while the node runs. Certificates are loaded for each
// handshake anyway; Reload only validates them, so that a mistake is logged immediately.
func (p *Ports) Reload() error {
	var err error
	if p.web != nil {
		err = p.web.Reload()
	}
	return errors.Join(err, p.cfg.StoreTLS.CheckFiles())
}

// Shutdown stops accepting connections and waits up to drainTime for in-flight requests.
func (p *Ports) Shutdown() {
	ctx, cancel := context.WithTimeout(context.Background(), drainTime)
	defer cancel()
	var g errgroup.Group
	for _, s := range p.httpServers() {
		g.Go(func() error {
			if err := s.Shutdown(ctx); err != nil {
				return s.Close()
			}
			return nil
		})
	}
	g.Go(func() error { stopGracefully(ctx, p.store); return nil })
	if err := g.Wait(); err != nil {
		p.log.Warn("server did not shut down in time", "err", err)
	}
	// Streams from other members never end on their own, so they are aborted, but only after the
	// writes that this node accepted have finished.
	p.services.Members.Stop()
}

func stopGracefully(ctx context.Context, s *grpc.Server) {
	done := make(chan struct{})
	go func() {
		s.GracefulStop()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		s.Stop()
		<-done
	}
}

// Close closes the listeners, except for the member port.
func (p *Ports) Close() {
	for _, l := range p.listeners {
		l.Close()
	}
	if p.services.Members != nil { // its workers run even if it has never served
		p.services.Members.Stop()
	}
}
