package apitest

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// Node is a member of a Cluster.
type Node struct {
	Name  string
	ID    [16]byte // ID of the node's store
	Store ring.Store
	DB    *tsdb.DB

	t      testing.TB
	server atomic.Pointer[grpc.Server]
	conn   atomic.Pointer[grpc.ClientConn]
}

// Serve replaces the node's gRPC server with srv, which listens on a new port. opts apply to the
// client connection.
func (n *Node) Serve(srv *grpc.Server, opts ...grpc.DialOption) {
	n.t.Helper()
	n.Stop()
	n.server.Store(srv)
	n.SetConn(Serve(n.t, srv, opts...))
}

// Stop stops the node's gRPC server, so that calls to the node fail at once.
func (n *Node) Stop() {
	if srv := n.server.Swap(nil); srv != nil {
		srv.Stop()
	}
}

// Hang replaces the node's gRPC server with a listener that never responds.
func (n *Node) Hang() {
	n.t.Helper()
	n.Stop()
	n.SetConn(Connect(n.t, testkit.Listen(n.t).Addr().String()))
}

// Conn returns the connection that other members use to call the node.
func (n *Node) Conn() *grpc.ClientConn { return n.conn.Load() }

// SetConn replaces the connection that Conn returns.
func (n *Node) SetConn(conn *grpc.ClientConn) { n.conn.Store(conn) }

// Serve runs a gRPC server until the test ends, and returns a connection to it.
func Serve(t testing.TB, srv *grpc.Server, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	l := testkit.Listen(t)
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(srv.Stop)
	return Connect(t, l.Addr().String(), opts...)
}

// Connect returns a connection to an address. It is closed when the test ends.
func Connect(t testing.TB, address string, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	dial := func(ctx context.Context, to string) (net.Conn, error) { return network.Dial(ctx, "tcp", to) }
	opts = append([]grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial)}, opts...)
	conn, err := grpc.NewClient(address, opts...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}
