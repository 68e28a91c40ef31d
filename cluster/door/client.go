package door

import (
	"context"
	"fmt"
	"math"
	"net"
	"runtime/debug"
	"time"

	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/recovery"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

const (
	// The reconnect backoff is short because a restarted node is needed for quorums immediately:
	// another node may fail a moment later. Dialing a node that is down is cheap.
	minBackoff = 100 * time.Millisecond
	maxBackoff = 250 * time.Millisecond

	keepaliveTime    = 10 * time.Second
	keepaliveTimeout = 3 * time.Second

	// A write message can be several megabytes. These flow control windows let a stream send it
	// without stalling.
	streamWindow = 4 << 20
	writeBuffer  = 128 << 10 // bytes sent per flush; a TLS record holds 16 KiB
	connWindow   = 16 << 20

	// maxJoinMessage is the maximum message size in bytes for clients without a certificate.
	maxJoinMessage = 64 << 10
)

// Dial returns the shared gRPC connection to a node. It connects and reconnects in the background,
// always to the node's current address. The caller must not close it. Calls on it fail after Forget
// or Close.
func (d *Door) Dial(ctx context.Context, node string) (*grpc.ClientConn, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("dial %s: %w", node, err)
	}
	if _, ok := d.cfg.Addresses(node); !ok {
		return nil, fmt.Errorf("dial %s: %w", node, ErrNoAddress)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil, fmt.Errorf("dial %s: %w", node, ErrClosed)
	}
	if c := d.clients[node]; c != nil {
		return c, nil
	}
	conn, err := d.newClient(node)
	if err != nil {
		return nil, err
	}
	d.clients[node] = conn
	return conn, nil
}

// Forget closes the connection that Dial returned for a node, and forgets the node's host.
func (d *Door) Forget(node string) {
	d.mu.Lock()
	c := d.clients[node]
	delete(d.clients, node)
	delete(d.hosts, node)
	d.mu.Unlock()
	if c != nil {
		_ = c.Close()
	}
}

func (d *Door) newClient(node string) (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient("passthrough:///"+node,
		grpc.WithTransportCredentials(doorCredentials{}),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return d.DialServer(ctx, ProtocolGRPC, node, "")
		}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: minBackoff, Multiplier: 1.6, Jitter: 0.2, MaxDelay: d.cfg.Timing.Interval(maxBackoff)},
			MinConnectTimeout: d.cfg.HandshakeTimeout,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: d.cfg.Timing.Interval(keepaliveTime), Timeout: keepaliveTimeout, PermitWithoutStream: true}),
		grpc.WithWriteBufferSize(writeBuffer),
		grpc.WithInitialWindowSize(streamWindow),
		grpc.WithInitialConnWindowSize(connWindow),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)),
		grpc.WithIdleTimeout(0),
		grpc.WithDisableServiceConfig(),
	)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", node, err)
	}
	return conn, nil
}

// ServerOptions returns the options for the members' gRPC server, which serves
// Listener(ProtocolGRPC).
func (d *Door) ServerOptions() []grpc.ServerOption {
	return append(d.baseOptions(),
		grpc.WriteBufferSize(writeBuffer),
		grpc.InitialWindowSize(streamWindow),
		grpc.InitialConnWindowSize(connWindow),
		grpc.MaxRecvMsgSize(math.MaxInt32),
		grpc.MaxSendMsgSize(math.MaxInt32),
	)
}

// JoinServerOptions returns the options for the gRPC server on Listener(ProtocolJoin). Its clients
// may be unauthenticated, so it accepts only small messages and recovers from panics in handlers.
func (d *Door) JoinServerOptions() []grpc.ServerOption {
	return append(d.baseOptions(),
		grpc.MaxRecvMsgSize(maxJoinMessage),
		grpc.MaxConcurrentStreams(4),
		grpc.ChainUnaryInterceptor(recovery.UnaryServerInterceptor(recovery.WithRecoveryHandler(func(p any) error {
			d.cfg.Log.Error("gRPC call panicked", "panic", p, "stack", string(debug.Stack()))
			return status.Error(codes.Internal, "the call panicked")
		}))),
	)
}

func (d *Door) baseOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		// Make Stop wait for running handlers, so that their resources can be closed afterwards.
		grpc.WaitForHandlers(true),
		grpc.Creds(doorCredentials{}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveTime / 2, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: d.cfg.Timing.Interval(keepaliveTime), Timeout: keepaliveTimeout}),
	}
}
