package e2e

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

func TestATokenForAllTenantsKeepsItsBinding(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 3)
		whole := b.tenantCaller(b.newTenantToken("shared", "--also", "*"))
		writer := b.newTenantToken("shared", "--also", "*", "--label", "customer=acme", "--name", "writer")
		reader := b.newTenantToken("shared", "--also", "*", "--access", "read", "--match", acmeSelector, "--name", "reader")
		rotated := func(name string) string {
			return strings.TrimSpace(b.cli(0, "tenant", "token", "rotate", "shared", name))
		}
		newWriter := rotated("writer")
		newReader := rotated("reader")
		b.cli(0, "tenant", "create", "later")
		for team, token := range map[string]string{"a": writer, "later": newWriter} {
			b.tenantCaller(token).pushes(`up{customer="classified",job="web",team="`+team+`"} 1`, http.StatusNoContent)
		}
		for _, team := range []string{"a", "b", "later"} {
			whole.pushes("# HELP classified classified\n"+`classified{customer="classified",job="classified",team="`+team+`"} 1`, http.StatusNoContent)
		}
		time.Sleep(time.Second)

		want := map[string]float64{`up{customer="acme", job="web", tenant_id="a"}`: 1, `up{customer="acme", job="web", tenant_id="later"}`: 1}
		patterns, _ := b.nodes[0].node.Routes()
		for _, token := range []string{writer, reader, newWriter, newReader} {
			c := b.tenantCaller(token)
			require.Equal(t, want, c.valuesOf(`{job!=""}`))
			c.gets("/api/v1/label/tenant_id/values", http.StatusOK, `["a","later"]`)
			c.gets("/api/v1/label/job/values", http.StatusOK, `"data":[]`, "X-Scope-OrgID", "b")
			c.gets("/api/v1/label/job/values", http.StatusOK, `["web"]`, "X-Scope-OrgID", "b|later")
			for _, pattern := range patterns {
				_, text := c.readsEverything(pattern, "")
				require.NotContains(t, text, "classified", pattern)
			}
		}
	})
}

func TestAWriterCannotChooseItsLabelOverGRPC(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.OTLP = c.Advertise + ":0" })
		b.cli(0, "tenant", "create", "a")
		token := b.newTenantToken("a", "--access", "write", "--label", "host=web-7", "--label", "job=web")
		conn, err := dialGRPC(b.nodes[0].node.Addresses().OTLP, insecure.NewCredentials())
		require.NoError(t, err)
		defer conn.Close()
		ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+token)
		for _, options := range [][]grpc.CallOption{nil, {grpc.UseCompressor("gzip")}} {
			req := visitors(time.Now(), 7)
			resource := req.Metrics().ResourceMetrics().At(0)
			resource.Resource().Attributes().PutStr("service.name", "other")
			resource.Resource().Attributes().PutStr("host", "web-8")
			resource.ScopeMetrics().At(0).Metrics().At(0).Gauge().DataPoints().At(0).Attributes().PutStr("host", "web-8")
			_, err := pmetricotlp.NewGRPCClient(conn).Export(ctx, req, options...)
			require.NoError(t, err)
			time.Sleep(time.Second)
		}
		reader := b.tenantCaller(b.newTenantToken("a"))
		want := map[string]float64{`target_info{host="web-7", job="web"}`: 1, `visitors{host="web-7", job="web"}`: 1}
		require.Equal(t, want, reader.valuesOf(`count by (__name__, host, job) ({__name__!=""})`))
		require.Equal(t, map[string]float64{"{}": 2}, reader.valuesOf(`sum(count_over_time(visitors[1m]))`))
	})
}
