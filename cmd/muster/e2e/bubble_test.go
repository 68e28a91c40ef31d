package e2e

import (
	"context"
	"crypto/tls"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// inBubble runs a test on the virtual clock, in parallel with other tests. The test cannot call
// t.Run, and its clients must dial with network.Dial.
func inBubble(t *testing.T, story func(t *testing.T)) {
	t.Helper()
	testkit.Long(t)
	t.Parallel()
	testkit.Bubble(t, story)
}

// dialGRPC is like grpc.NewClient but works with both the in-memory and the real network.
func dialGRPC(address string, creds credentials.TransportCredentials) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(creds),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return network.Dial(ctx, "tcp", address)
		}))
}

// dialTLS is like tls.Dial but works with the in-memory network. conf must have a ServerName.
func dialTLS(ctx context.Context, address string, conf *tls.Config) (*tls.Conn, error) {
	plain, err := network.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	conn := tls.Client(plain, conf)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = plain.Close()
		return nil, err
	}
	return conn, nil
}
