package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// requestKind is one way to send a request to a node.
type requestKind struct {
	name   string
	tenant string // the tenant that receives the samples
	send   func(i int) (int, string)
}

// TestANodeWithAnOldStateRefusesNothingForGood creates tenants and tokens and reactivates tenants
// while a node is down. The node then starts alone. For requests that its stale control state would
// refuse, it must return a retryable error, and it must accept them once the other nodes are back.
func TestANodeWithAnOldStateRefusesNothingForGood(t *testing.T) {
	t.Parallel()
	onCluster(t, aNodeWithAnOldStateRefusesNothingForGood)
}

func aNodeWithAnOldStateRefusesNothingForGood(t *testing.T, b *bed) {
	last := len(b.nodes) - 1
	now := time.Now().UnixMilli()
	raw := snappy.Encode(nil, body(batch("m", 3, now)...))
	b.cli(0, "settings", "set", "auto_create_tenants=false", "split_tenant_label=team")
	for _, tenant := range []string{"home", "sleeps", "gone"} {
		b.cli(0, "tenant", "create", tenant)
	}
	b.cli(0, "tenant", "set", "sleeps", "--state", "suspended")
	b.cli(0, "tenant", "delete", "gone")
	b.stop(last)
	for _, tenant := range []string{"new", "gone", "forwarded", "split"} {
		b.cli(0, "tenant", "create", tenant)
	}
	b.cli(0, "tenant", "set", "sleeps", "--state", "active")
	token := strings.TrimSpace(b.cli(0, "tenant", "token", "create", "new"))

	ways := []requestKind{
		{"a new token", "new", func(i int) (int, string) { return b.post(i, "", raw, "Authorization", "Bearer "+token) }},
		{"a new tenant", "new", func(i int) (int, string) { return b.post(i, "new", raw) }},
		{"a tenant that is there again", "gone", func(i int) (int, string) { return b.post(i, "gone", raw) }},
		{"a tenant that may write again", "sleeps", func(i int) (int, string) { return b.post(i, "sleeps", raw) }},
		{"a new tenant that a label names", "split", func(i int) (int, string) {
			series := batch("m", 3, now)
			for k := range series {
				series[k].labels = labels.NewBuilder(series[k].labels).Set("team", "split").Labels()
			}
			return b.post(i, "home", snappy.Encode(nil, body(series...)))
		}},
		{"a new tenant behind a router", "forwarded", func(i int) (int, string) {
			ctx, cancel := context.WithTimeout(t.Context(), testkit.Patience)
			defer cancel()
			_, err := b.routerTo(i).RemoteWrite(ctx, &storepb.WriteRequest{Tenant: "forwarded", Timeseries: routed(t, batch("m", 3, now)...)})
			return map[codes.Code]int{codes.OK: 204, codes.Unavailable: 503}[status.Code(err)], fmt.Sprint(err)
		}},
		{"a query by a new token", "new", func(i int) (int, string) {
			return b.tenantQuery(i, "m", "Authorization", "Bearer "+token)
		}},
	}
	for i := range last {
		b.stop(i)
	}
	b.start(last)
	for _, w := range ways {
		code, text := w.send(last)
		require.Equal(t, 503, code, "%s: %s", w.name, text)
		require.Contains(t, text, "no leader", w.name)
	}
	for i := range last {
		b.start(i)
	}
	for _, w := range ways {
		testkit.Eventually(b.t, w.name+" is let in", func() error {
			code, text := w.send(last)
			if code/100 == 2 {
				return nil
			}
			require.Equal(t, 503, code, "%s: %s", w.name, text)
			return fmt.Errorf("%d %s", code, text)
		})
		require.Equal(t, map[string]float64{"{}": 3}, b.query(last, "-t", w.tenant, "count(m)"), w.name)
	}
}

// tenantQuery sends a tenant's query to the write port of node i.
func (b *bed) tenantQuery(i int, expr string, header ...string) (int, string) {
	b.t.Helper()
	req, err := http.NewRequest(http.MethodGet, "http://"+b.nodes[i].cfg.Write+"/api/v1/query?query="+url.QueryEscape(expr), nil)
	require.NoError(b.t, err)
	for k := 0; k+1 < len(header); k += 2 {
		req.Header.Set(header[k], header[k+1])
	}
	resp, err := b.client.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	require.NoError(b.t, err)
	return resp.StatusCode, string(bytes.TrimSpace(answer))
}
