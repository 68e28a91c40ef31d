package e2e

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// visitors returns an OTLP export request with one gauge, named "visitors".
func visitors(at time.Time, v float64) pmetricotlp.ExportRequest {
	md := pmetric.NewMetrics()
	m := md.ResourceMetrics().AppendEmpty().ScopeMetrics().AppendEmpty().Metrics().AppendEmpty()
	m.SetName("visitors")
	p := m.SetEmptyGauge().DataPoints().AppendEmpty()
	p.SetTimestamp(pcommon.NewTimestampFromTime(at))
	p.SetDoubleValue(v)
	return pmetricotlp.NewExportRequestFromMetrics(md)
}

// OpenTelemetry Collectors export over gRPC by default, and log the gRPC status of each failed
// response.
func TestCollectorsExportOverGRPC(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) { c.OTLP = c.Advertise + ":0" })
		b.cli(0, "tenant", "create", "a")
		token := strings.TrimSpace(b.cli(0, "tenant", "token", "create", "a"))
		conn, err := dialGRPC(b.nodes[1].node.Addresses().OTLP, insecure.NewCredentials())
		require.NoError(t, err)
		defer conn.Close()
		export := func(token string, at time.Time) error {
			ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+token)
			_, err := pmetricotlp.NewGRPCClient(conn).Export(ctx, visitors(at, 7), grpc.UseCompressor("gzip"))
			return err
		}
		require.NoError(t, export(token, time.Now()))
		testkit.Eventually(b.t, "the sample is read on each node", func() error {
			for i := range b.nodes {
				if got, err := b.ask(i, "-t", "a", "visitors"); err != nil || len(got) != 1 {
					return err
				}
			}
			return nil
		})
		require.Equal(t, codes.InvalidArgument, status.Code(export(token, time.Now().Add(-48*time.Hour))))
		err = export(token[:len(token)-3]+"x", time.Now())
		require.Equal(t, codes.Unauthenticated, status.Code(err), "%v", err)
		require.Contains(t, status.Convert(err).Message(), "token")

		body, err := visitors(time.Now(), 1).MarshalProto()
		require.NoError(t, err)
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+b.nodes[0].cfg.Write+"/api/v1/otlp/v1/metrics", bytes.NewReader(body))
		require.NoError(t, err)
		req.Header.Set("Content-Type", "application/x-protobuf")
		req.Header.Set("Authorization", "Bearer MUSTERT1.x")
		resp, err := b.client.Do(req)
		require.NoError(t, err)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.Equal(t, http.StatusUnauthorized, resp.StatusCode)
		var why rpcstatus.Status
		require.NoError(t, proto.Unmarshal(text, &why))
		require.Equal(t, codes.Unauthenticated, codes.Code(why.GetCode()))
	})
}

// The size limit for compressed requests does not apply to uncompressed gRPC messages. The gRPC
// status in a response must make OTLP exporters drop a message that is too large, and wait for the
// given delay when they are rate-limited.
func TestLimitsOfExportsOverGRPC(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
			c.OTLP, c.MaxRequestBytes, c.MaxDecodedBytes = c.Advertise+":0", 10_000, 100_000
		})
		b.cli(0, "tenant", "create", "a", "--request-bytes", "5000")
		b.cli(0, "tenant", "create", "slow", "--samples-per-second", "1", "--burst-samples", "1")
		conn, err := dialGRPC(b.nodes[0].node.Addresses().OTLP, insecure.NewCredentials())
		require.NoError(t, err)
		defer conn.Close()
		export := func(tenant string, size int, opts ...grpc.CallOption) error {
			ctx := metadata.AppendToOutgoingContext(t.Context(), "thanos-tenant", tenant)
			req := visitors(time.Now(), 7)
			noise := make([]byte, size/2)
			for k := range noise {
				noise[k] = byte(rand.Uint32())
			}
			req.Metrics().ResourceMetrics().At(0).ScopeMetrics().At(0).Metrics().At(0).SetDescription(hex.EncodeToString(noise))
			_, err := pmetricotlp.NewGRPCClient(conn).Export(ctx, req, opts...)
			return err
		}
		testkit.Eventually(b.t, "a message that is not compressed", func() error { return export("a", 50_000) })
		for name, err := range map[string]error{
			"compressed": export("a", 50_000, grpc.UseCompressor("gzip")), "decoded": export("a", 99_000, grpc.UseCompressor("gzip")),
		} {
			require.Equal(t, codes.ResourceExhausted, status.Code(err), "%s: %v", name, err)
			require.Empty(t, status.Convert(err).Details(), name)
		}
		testkit.Eventually(b.t, "the rate limit", func() error {
			err := export("slow", 10)
			if err == nil || !strings.Contains(err.Error(), "samples_per_second") {
				return fmt.Errorf("answer: %w", err)
			}
			require.Equal(t, codes.Unavailable, status.Code(err), "%v", err)
			details := status.Convert(err).Details()
			require.Len(t, details, 1)
			require.Positive(t, details[0].(*errdetails.RetryInfo).GetRetryDelay().AsDuration())
			return nil
		})
	})
}
