//go:build integration

package e2e

import (
	"context"
	"fmt"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestTraceCoversAllReplicas sends a write as part of a trace. The collector must receive spans for
// the request, for each share sent to a replica, and for the append on each replica.
func TestTraceCoversAllReplicas(t *testing.T) {
	t.Parallel()
	c := &collector{}
	server := httptest.NewServer(c)
	defer server.Close()
	b := slottedBed(t, 3, 3, fewSlots, traced(t, fmt.Sprintf(
		"{type: OTLP, config: {client_type: http, endpoint: %q, insecure: true, url_path: /custom/traces, compression: gzip, headers: {Authorization: 'Bearer x'}, sampler_type: parentbasedneversample}}",
		server.Listener.Addr().String())))
	const trace, parent = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
	raw := snappy.Encode(nil, body(batch("m", 10, time.Now().UnixMilli())...))
	b.write(0, "a", batch("untraced", 10, time.Now().UnixMilli())...)
	testkit.Eventually(b.t, "a write is acknowledged", func() error {
		if status, text := b.post(0, "a", raw, "traceparent", "00-"+trace+"-"+parent+"-01"); status != 204 {
			return fmt.Errorf("%d %s", status, text)
		}
		return nil
	})
	testkit.Eventually(b.t, "the whole way is told", func() error {
		for _, r := range b.nodes {
			_ = r.node.Tracing.Provider.ForceFlush(context.Background())
		}
		return c.chain(trace, parent)
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.spans {
		require.Equal(t, trace, fmt.Sprintf("%x", s.TraceId), "a write is traced that nobody asked for: %s", s.Name)
	}
	require.Contains(t, c.auth, "Bearer x")
}
