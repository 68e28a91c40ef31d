package e2e

import (
	"context"
	"crypto/tls"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/infopb"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// routed encodes samples as a Thanos router does. A router uses the remote-write
// encoding for series both in the request's single-tenant field and in its list of per-tenant
// series.
func routed(t *testing.T, samples ...sample) []*storepb.WrittenSeries {
	t.Helper()
	var wr prompb.WriteRequest
	require.NoError(t, wr.Unmarshal(body(samples...)))
	var out []*storepb.WrittenSeries
	for _, ts := range wr.Timeseries {
		raw, err := ts.Marshal()
		require.NoError(t, err)
		var s storepb.WrittenSeries
		require.NoError(t, proto.Unmarshal(raw, &s))
		out = append(out, &s)
	}
	return out
}

// routerTo returns a client that acts as a Thanos router for node i, whose StoreAPI port must not
// require a certificate.
func (b *bed) routerTo(i int) storepb.WriteableStoreClient {
	b.t.Helper()
	conn, err := dialGRPC(b.nodes[i].cfg.GRPC, insecure.NewCredentials())
	require.NoError(b.t, err)
	b.t.Cleanup(func() { _ = conn.Close() })
	return storepb.NewWriteableStoreClient(conn)
}

// thanosRoutersForwardInBothForms simulates an older Thanos router that sends three replicas and a
// newer one that does not replicate. Their samples must be returned unchanged and without
// duplicates.
func thanosRoutersForwardInBothForms(t *testing.T, b *bed) {
	at := time.Now().UnixMilli()
	older, newer := scrapes("m", 30, 4, at), scrapes("m", 30, 4, at)
	send := func(i int, m *storepb.WriteRequest) {
		t.Helper()
		router := b.routerTo(i)
		testkit.Eventually(b.t, "the router forwards", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			_, err := router.RemoteWrite(ctx, m)
			if err != nil {
				require.Equal(t, codes.Unavailable, status.Code(err), "%v", err)
			}
			return err
		})
	}
	for k := range older {
		for replica := range int64(3) {
			send(int(replica), &storepb.WriteRequest{Tenant: "older", Replica: replica + 1, Timeseries: routed(t, older[k]...)})
		}
		send(k%len(b.nodes), &storepb.WriteRequest{TimeseriesTenantData: []*storepb.TimeSeriesTenantTuple{
			{Tenant: "newer", Timeseries: routed(t, newer[k]...)}, {Tenant: "newer-too", Timeseries: routed(t, batch("n", 3, at+int64(k))...)},
		}})
	}
	b.identical("older", older)
	b.identical("newer", newer)
	got := b.query(0, "-t", "newer-too", `count(n)`)
	require.Equal(t, map[string]float64{"{}": 3}, got)

	// muster's protobuf definition of a forwarded series has no fields for histograms and
	// exemplars. They must still be decoded as in remote write.
	h := &prompb.Histogram{Count: &prompb.Histogram_CountInt{CountInt: 3}, Sum: 6, Schema: 1, ZeroThreshold: 0.001, ZeroCount: &prompb.Histogram_ZeroCountInt{ZeroCountInt: 3}, Timestamp: at}
	raw, err := h.Marshal()
	require.NoError(t, err)
	series := routed(t, sample{labels: batch("h", 1, at)[0].labels, t: at})[0]
	series.Samples = nil
	series.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, 4, protowire.BytesType), raw))
	send(0, &storepb.WriteRequest{Tenant: "routed-histogram", Replica: 1, Timeseries: []*storepb.WrittenSeries{series}})
	require.Equal(t, map[string]float64{"{}": 6}, b.query(0, "-t", "routed-histogram", `sum(histogram_sum(h))`))
}

// TestOnlyAWriterForwards checks which client certificates may write through the StoreAPI port, and
// to which tenants.
func TestOnlyAWriterForwards(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.StoreTLS.Mode = "on" })
		b.cli(0, "settings", "set", "tenant_auth=token") // a router with a writer certificate needs no tenant token even in this mode
		b.cli(0, "tenant", "create", "a")
		b.cli(0, "tenant", "create", "b")
		any, serial := b.issue(0, "--role", "writer", "router")
		bound, _ := b.issue(0, "--role", "writer", "team-a", "--tenant", "a")
		reader, _ := b.issue(0, "--role", "reader", "querier")
		node := b.nodes[0].node.Door.Credentials().Certificate
		at := time.Now().UnixMilli()
		forward := func(pair tls.Certificate, tenants ...string) error {
			m := &storepb.WriteRequest{}
			for _, tenant := range tenants {
				m.TimeseriesTenantData = append(m.TimeseriesTenantData, &storepb.TimeSeriesTenantTuple{Tenant: tenant, Timeseries: routed(t, batch("m", 2, at)...)})
			}
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			_, err := storepb.NewWriteableStoreClient(b.atStore(0, pair).conn).RemoteWrite(ctx, m)
			return err
		}
		require.NoError(t, forward(any, "a", "b"))
		require.NoError(t, forward(bound, "a"))
		for name, err := range map[string]error{
			"another tenant": forward(bound, "b"), "one of two": forward(bound, "a", "b"), "a reader": forward(reader, "a"), "a node": forward(node, "a"),
		} {
			require.Equal(t, codes.PermissionDenied, status.Code(err), "%s: %v", name, err)
		}
		require.Equal(t, codes.AlreadyExists, status.Code(forward(any, "a b")), "a tenant's name")
		_, err := b.atStore(0, any).info.Info(t.Context(), &infopb.InfoRequest{})
		require.Equal(t, codes.PermissionDenied, status.Code(err), "a writer reads: %v", err)
		require.Equal(t, map[string]float64{"{}": 2}, b.query(0, "-t", "a", `count(m)`))

		// A certificate for one tenant cannot write to another tenant through split_tenant_label.
		b.cli(0, "settings", "set", "tenant_auth=header", "split_tenant_label=team")
		series := routed(t, sample{labels.FromStrings("__name__", "m", "team", "b"), at, 1})
		labelled := func(pair tls.Certificate) error {
			_, err := storepb.NewWriteableStoreClient(b.atStore(0, pair).conn).RemoteWrite(t.Context(), &storepb.WriteRequest{Tenant: "a", Timeseries: series})
			return err
		}
		err = labelled(bound)
		require.Equal(t, codes.AlreadyExists, status.Code(err), "%v", err)
		require.ErrorContains(t, err, "cannot write for other tenants")
		require.NoError(t, labelled(any))

		b.cli(0, "cert", "revoke", serial)
		require.Contains(t, []codes.Code{codes.Unavailable, codes.Unauthenticated}, status.Code(forward(any, "a")), "revoked")
		_, err = storepb.NewWriteableStoreClient(b.atStore(0).conn).RemoteWrite(t.Context(), &storepb.WriteRequest{})
		require.Equal(t, codes.Unavailable, status.Code(err), "no certificate")
	})
}

// With header authentication, a Thanos router can write without a client certificate.
func TestWithoutCertificatesARouterWritesWhereTenantsHaveNoCredentials(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.MaxDecodedBytes = 1 << 20 })
		at := time.Now().UnixMilli()
		m := &storepb.WriteRequest{Tenant: "a", Timeseries: routed(t, batch("m", 2, at)...)}
		_, err := b.routerTo(0).RemoteWrite(t.Context(), m)
		require.NoError(t, err)
		b.cli(0, "settings", "set", "tenant_auth=token")
		_, err = b.routerTo(0).RemoteWrite(t.Context(), m)
		require.Equal(t, codes.PermissionDenied, status.Code(err), "%v", err)
		b.cli(0, "settings", "set", "tenant_auth=header")
		b.cli(0, "tenant", "set", "a", "--state", "suspended")
		_, err = b.routerTo(0).RemoteWrite(t.Context(), m)
		require.Equal(t, codes.AlreadyExists, status.Code(err), "%v", err)
		require.ErrorContains(t, err, "tenant may not write: tenant a is suspended")
		// A message larger than --max-decoded-bytes is refused.
		large := &storepb.WriteRequest{Tenant: string(make([]byte, b.nodes[0].cfg.MaxDecodedBytes))}
		_, err = b.routerTo(0).RemoteWrite(t.Context(), large)
		require.Equal(t, codes.ResourceExhausted, status.Code(err), "%v", err)
	})
}
