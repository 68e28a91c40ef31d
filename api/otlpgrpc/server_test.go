package otlpgrpc

import (
	"compress/gzip"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/listener"
)

// dialOTLP starts an OTLP gRPC server that forwards to the write handler, and returns a client
// connection to it.
func dialOTLP(t *testing.T, write http.HandlerFunc) *grpc.ClientConn {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s := NewServer(write, func(ctx context.Context) context.Context { return ctx }, listener.NewRefusalLog(slog.New(slog.DiscardHandler), "OTLP"))
	go func() { _ = s.Serve(l) }()
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close(); s.Close() })
	return conn
}

// Exports must reach the write handler compressed, because it enforces the size limits and reserves
// memory before it decompresses a body.
func TestCompressedExportReachesTheDoorCompressed(t *testing.T) {
	var encodings []string
	conn := dialOTLP(t, func(w http.ResponseWriter, r *http.Request) {
		encodings = append(encodings, r.Header.Get("Content-Encoding"))
		var from io.Reader = r.Body
		if encodings[len(encodings)-1] == "gzip" {
			from, _ = gzip.NewReader(r.Body)
		}
		body, err := io.ReadAll(from)
		req := pmetricotlp.NewExportRequest()
		if err != nil || req.UnmarshalProto(body) != nil || req.Metrics().MetricCount() != 1 {
			t.Errorf("%d bytes, %v", len(body), err)
		}
		w.WriteHeader(http.StatusOK)
	})
	md := pmetric.NewMetrics()
	md.ResourceMetrics().AppendEmpty().ScopeMetrics().AppendEmpty().Metrics().AppendEmpty().SetName(strings.Repeat("x", 2<<20))
	_, err := pmetricotlp.NewGRPCClient(conn).Export(t.Context(), pmetricotlp.NewExportRequestFromMetrics(md), grpc.UseCompressor("gzip"))
	require.NoError(t, err)
	md.ResourceMetrics().At(0).ScopeMetrics().At(0).Metrics().At(0).SetName("up")
	_, err = pmetricotlp.NewGRPCClient(conn).Export(t.Context(), pmetricotlp.NewExportRequestFromMetrics(md))
	require.NoError(t, err)
	require.Equal(t, []string{"gzip", ""}, encodings)
}

// A panic during an export returns a gRPC error instead of crashing the node.
func TestAPanicOfAnExportIsAnError(t *testing.T) {
	conn := dialOTLP(t, func(http.ResponseWriter, *http.Request) { panic("broken") })
	_, err := pmetricotlp.NewGRPCClient(conn).Export(t.Context(), pmetricotlp.NewExportRequest())
	require.Equal(t, codes.Internal, status.Code(err), "%v", err)
}
