package writetest

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
)

// The flow-control windows of streams and connections, in bytes.
const (
	streamWindow     = 4 << 20
	connectionWindow = 16 << 20
)

// Server is the gRPC server of a member, which a test can kill and restart. Its connections are in
// memory, so it works with a virtual clock. Benchmarks use TCP instead, because sockets are part of
// the measured cost.
type Server struct {
	t        testing.TB
	register func(*grpc.Server)

	mu       sync.Mutex
	listener net.Listener // nil while the server is stopped by Kill
	stop     func()
}

// NewServer starts a gRPC server with the services that the register callback adds. The caller has
// to call Kill.
func NewServer(t testing.TB, register func(*grpc.Server)) *Server {
	t.Helper()
	s := &Server{t: t, register: register}
	s.Start()
	return s
}

// Start starts the server again after Kill.
func (s *Server) Start() {
	s.t.Helper()
	var l net.Listener = bufconn.Listen(1 << 20)
	if _, measures := s.t.(*testing.B); measures {
		var err error
		if l, err = new(net.ListenConfig).Listen(s.t.Context(), "tcp", "127.0.0.1:0"); err != nil {
			s.t.Fatal(err)
		}
	}
	server := grpc.NewServer(grpc.WaitForHandlers(true), grpc.InitialWindowSize(streamWindow), grpc.InitialConnWindowSize(connectionWindow))
	s.register(server)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = server.Serve(l)
	}()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listener, s.stop = l, func() { server.Stop(); <-served }
}

// Kill closes the server's connections and waits for its handlers. It is safe to call more than
// once.
func (s *Server) Kill() {
	s.mu.Lock()
	stop := s.stop
	s.listener = nil
	s.mu.Unlock()
	stop()
}

// Connect returns a new client, which reconnects soon after the server has started again.
func (s *Server) Connect() (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///member", grpc.WithContextDialer(s.dial), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.5, MaxDelay: 200 * time.Millisecond}, MinConnectTimeout: time.Minute,
		}),
		grpc.WithInitialWindowSize(streamWindow), grpc.WithInitialConnWindowSize(connectionWindow))
}

func (s *Server) dial(ctx context.Context, _ string) (net.Conn, error) {
	s.mu.Lock()
	l := s.listener
	s.mu.Unlock()
	if l == nil { // fail early: dialling a closed bufconn.Listener would allocate buffers on each attempt
		return nil, net.ErrClosed
	}
	if inMemory, ok := l.(*bufconn.Listener); ok {
		return inMemory.DialContext(ctx)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
}
