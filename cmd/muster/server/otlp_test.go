package server

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/listener"
	"github.com/muster-metrics/muster/api/otlpgrpc"
	"github.com/muster-metrics/muster/ingest"
)

// dialOTLP starts an OTLP gRPC server that forwards to the write handler, and returns a client
// connection to it.
func dialOTLP(t *testing.T, write http.HandlerFunc) *grpc.ClientConn {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s := otlpgrpc.NewServer(write, ingest.WithDecodedBody, listener.NewRefusalLog(slog.New(slog.DiscardHandler), "OTLP"))
	go func() { _ = s.Serve(l) }()
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close(); s.Close() })
	return conn
}

// A node that is not ready must close the connection. Otherwise a sender behind a TCP load balancer
// would stay connected to it.
func TestARefusalForTheNodeEndsTheConnectionOfAnExport(t *testing.T) {
	ing := ingest.New(ingest.Config{}, nil, nil, nil, nil, nil)
	defer ing.Close()
	conn := dialOTLP(t, func(w http.ResponseWriter, r *http.Request) { ing.ServeOTLP(w, r, "a") }) // the ingester has no cluster, so it refuses the write
	_, err := pmetricotlp.NewGRPCClient(conn).Export(t.Context(), pmetricotlp.NewExportRequest())
	require.Equal(t, codes.Unavailable, status.Code(err), "%v", err)
	require.Contains(t, err.Error(), "no cluster yet", "the answer comes before the end")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.True(t, conn.WaitForStateChange(ctx, connectivity.Ready), "the connection stays open")
}

// A proxy sends the exports of many tenants over one connection, so in-flight exports must finish
// before the connection closes.
func TestOtherExportsEndBeforeTheirConnection(t *testing.T) {
	ing := ingest.New(ingest.Config{}, nil, nil, nil, nil, nil)
	defer ing.Close()
	begun, refused := make(chan bool, 1), make(chan bool)
	conn := dialOTLP(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Tenant") == "refused" {
			ing.ServeOTLP(w, r, "refused") // the ingester has no cluster, so it refuses the write
			return
		}
		begun <- true
		<-refused
		w.WriteHeader(http.StatusOK)
	})
	export := func(tenant string) error {
		_, err := pmetricotlp.NewGRPCClient(conn).Export(metadata.AppendToOutgoingContext(t.Context(), "tenant", tenant), pmetricotlp.NewExportRequest())
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- export("other") }()
	<-begun
	require.Equal(t, codes.Unavailable, status.Code(export("refused")))
	require.True(t, conn.WaitForStateChange(t.Context(), connectivity.Ready))
	close(refused)
	require.NoError(t, <-ended)
}
