package server

import (
	"context"
	"crypto/tls"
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
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/repair"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/network"
)

// drainTime is how long shutdown waits for in-flight requests.
const drainTime = 15 * time.Second

// SocketName is the name of the Unix socket in the data directory. It serves the operator API,
// without a token, to the user that the node runs as.
const SocketName = "muster.sock"

// maxSocketPath is the maximum length of a Unix socket path on Linux, in bytes.
const maxSocketPath = 107

// doors holds the listeners and servers for a node's ports and its Unix socket.
type doors struct {
	cfg       Config
	log       *slog.Logger
	peer      *door.Door
	listeners map[string]net.Listener

	write, operator *http.Server
	otlp            *http.Server // nil if OTLP over gRPC is disabled
	store, members  *grpc.Server
	web             *webConfigFile // nil without --web.config.file
}

// Addresses returns the addresses that the node listens on.
func (n *Node) Addresses() addresses { return n.doors.addresses() }

// GRPCServers returns the gRPC servers of the store port and the member port.
func (n *Node) GRPCServers() (store, members *grpc.Server) { return n.doors.store, n.doors.members }

// newServers builds the write, operator and member servers, which need no certificate files.
func (n *Node) newServers() {
	d := n.doors
	d.write = d.newServer("write", n.writeRoutes())
	d.operator = d.newServer("operator", n.operatorRoutes())
	d.operator.ConnContext = admin.ConnContext
	d.members = grpc.NewServer(n.Door.ServerOptions()...)
	n.Cluster.RegisterControl(d.members)
	n.ingest.RegisterReplication(d.members)
	n.reader.Register(d.members)
	n.Custodian.Register(d.members)
	repair.NewServer(n.Cluster.State, n.TSDB, n.watermarks, n.missed, n.Adopted).Register(d.members)
	n.members.Register(d.members)
}

func (d *doors) newServer(door string, h http.Handler) *http.Server {
	return &http.Server{
		ErrorLog:          newCallerLog(d.log, door).serverLog(),
		Handler:           limitBodyTime(h, bodyTimeout, discardTimeout),
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       5 * time.Minute,
	}
}

// openDoors binds the ports and the Unix socket, and builds the OTLP and store servers.
func (n *Node) openDoors(ctx context.Context) error {
	d := n.doors
	if err := d.bind(ctx, n.Reg); err != nil {
		return err
	}
	if n.cfg.OTLP != "" {
		d.otlp = d.newOTLP()
	}
	if err := d.wrapTLS(); err != nil {
		return err
	}
	opts, err := n.cfg.StoreTLS.options(n.Door.Credentials, n.Cluster.State, n.now, newCallerLog(n.log, "store"))
	if err != nil {
		return err
	}
	d.store = n.newStoreDoor(opts)
	return d.bindSocket(ctx, n.DataDir.Join(SocketName))
}

// bind listens on all TCP ports.
func (d *doors) bind(ctx context.Context, reg prometheus.Registerer) error {
	var taken []error // all bind errors, because another server may hold every port
	for name, address := range map[string]string{"write": d.cfg.Write, "http": d.cfg.HTTP, "grpc": d.cfg.GRPC, "otlp": d.cfg.OTLP} {
		if address == "" && name == "otlp" {
			continue
		}
		l, err := network.Listen(ctx, "tcp", address)
		if err != nil {
			taken = append(taken, fmt.Errorf("%s: %w", doorFlags[name], err))
			continue
		}
		limited := newLimitedListener(l, connectionLimit(), d.log.With("door", doorNames[name]))
		limited.register(reg, doorNames[name])
		d.listeners[name] = limited
	}
	if err := d.peer.Listen(d.cfg.Peer); err != nil {
		taken = append(taken, fmt.Errorf("--peer.address: %w", err))
	}
	return errors.Join(taken...)
}

var doorFlags = map[string]string{"write": "--remote-write.address", "http": "--http.address", "grpc": "--grpc.address", "otlp": "--otlp.grpc-address"}

var doorNames = map[string]string{"write": "write", "http": "operator", "grpc": "store", "otlp": "OTLP"}

// bindSocket listens on the Unix socket. A socket file left by a killed process is safe to remove,
// because this process holds the lock on the data directory.
func (d *doors) bindSocket(ctx context.Context, path string) error {
	if full, err := filepath.Abs(path); err == nil && len(full) <= maxSocketPath {
		path = full // lets commands run from other directories find the socket in /proc/net/unix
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
	d.listeners["socket"] = l
	return nil
}

// wrapTLS makes the operator port accept both TLS and plain HTTP. If --web.config.file is set, it
// also enables TLS on the write and OTLP ports.
func (d *doors) wrapTLS() (err error) {
	conf := clusterTLS(d.peer.Credentials)
	if d.cfg.WebConfig != "" {
		if d.web, err = openWebConfig(d.cfg.WebConfig, d.log); err != nil {
			return err
		}
		conf = d.web.tls(forOperators)
		d.listeners["write"] = tls.NewListener(d.listeners["write"], d.web.tls(nil))
		if d.otlp != nil {
			d.listeners["otlp"] = tls.NewListener(d.listeners["otlp"], d.web.tls(forGRPC))
		}
		for _, s := range d.httpServers() {
			if s != d.otlp { // gRPC clients would not understand the added headers and the HTTP 429 responses
				s.Handler = d.web.wrap(s.Handler)
			}
			s.TLSConfig = d.web.tls(nil) // required for HTTP/2
		}
	}
	d.listeners["http"] = newDualListener(d.listeners["http"].(*limitedListener), conf)
	return nil
}

// httpServers returns the HTTP servers, keyed by listener name.
func (d *doors) httpServers() map[string]*http.Server {
	servers := map[string]*http.Server{"write": d.write, "http": d.operator}
	if d.otlp != nil {
		servers["otlp"] = d.otlp
	}
	return servers
}

func (d *doors) addresses() addresses {
	a := addresses{
		Node: d.cfg.Name, Write: d.listeners["write"].Addr().String(), HTTP: d.listeners["http"].Addr().String(),
		GRPC: d.listeners["grpc"].Addr().String(), Peer: d.peer.Addr().String(),
	}
	if l := d.listeners["otlp"]; l != nil {
		a.OTLP = l.Addr().String()
	}
	return a
}

// advertised returns a function that yields the address at which other nodes reach the named port,
// or "" while the port is not bound.
func (d *doors) advertised(door string) func() string {
	return func() string {
		var at net.Addr
		if l := d.listeners[door]; l != nil {
			at = l.Addr()
		} else if door == "peer" {
			at = d.peer.Addr()
		}
		tcp, ok := at.(*net.TCPAddr)
		if !ok {
			return ""
		}
		if door == "peer" && d.cfg.AdvertisePort != "" {
			return net.JoinHostPort(d.cfg.Advertise, d.cfg.AdvertisePort)
		}
		return net.JoinHostPort(d.cfg.Advertise, strconv.Itoa(tcp.Port))
	}
}

// serve starts serving all listeners in g. They run until they are closed.
func (d *doors) serve(g *errgroup.Group) {
	servers := d.httpServers()
	servers["socket"] = d.operator
	for name, s := range servers {
		g.Go(func() error {
			if err := s.Serve(d.listeners[name]); !errors.Is(err, http.ErrServerClosed) {
				return fmt.Errorf("serve %s listener: %w", name, err)
			}
			return nil
		})
	}
	g.Go(func() error { return serveGRPC(d.store, d.listeners["grpc"]) })
	g.Go(func() error { return serveGRPC(d.members, d.peer.Listener(door.ProtocolGRPC)) })
}

// serveGRPC serves until the server is stopped. A stop before Serve has started is not an error.
func serveGRPC(s *grpc.Server, l net.Listener) error {
	if err := s.Serve(l); !errors.Is(err, grpc.ErrServerStopped) && !errors.Is(err, door.ErrClosed) {
		return err
	}
	return nil
}

// close stops accepting connections and waits up to drainTime for in-flight requests.
func (d *doors) close() {
	ctx, cancel := context.WithTimeout(context.Background(), drainTime)
	defer cancel()
	var g errgroup.Group
	for _, s := range d.httpServers() {
		g.Go(func() error {
			if err := s.Shutdown(ctx); err != nil {
				return s.Close()
			}
			return nil
		})
	}
	g.Go(func() error { stopGracefully(ctx, d.store); return nil })
	if err := g.Wait(); err != nil {
		d.log.Warn("server did not shut down in time", "err", err)
	}
	// Streams from other members never end on their own, so they are aborted, but only after the
	// writes that this node accepted have finished.
	d.members.Stop()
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
