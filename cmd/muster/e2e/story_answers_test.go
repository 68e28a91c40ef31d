package e2e

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit/alerttest"
)

// anyWrite is a write that each protocol can send.
type anyWrite struct {
	tenant, token string
	samples       []sample
	// Only HTTP has the following fields.
	method, path, encoding, origin string
}

func (w anyWrite) otlp() pmetricotlp.ExportRequest {
	md := pmetric.NewMetrics()
	metrics := md.ResourceMetrics().AppendEmpty().ScopeMetrics().AppendEmpty().Metrics()
	for _, s := range w.samples {
		m := metrics.AppendEmpty()
		m.SetName(s.labels.Get("__name__"))
		p := m.SetEmptyGauge().DataPoints().AppendEmpty()
		p.SetTimestamp(pcommon.NewTimestampFromTime(time.UnixMilli(s.t)))
		p.SetDoubleValue(s.v)
		labels.NewBuilder(s.labels).Del("__name__").Range(func(l labels.Label) { p.Attributes().PutStr(l.Name, l.Value) })
	}
	return pmetricotlp.NewExportRequestFromMetrics(md)
}

func (w anyWrite) v2(t *testing.T) []byte {
	table, req := writev2.NewSymbolTable(), &writev2.Request{}
	for _, s := range w.samples {
		req.Timeseries = append(req.Timeseries, writev2.TimeSeries{LabelsRefs: table.SymbolizeLabels(s.labels, nil), Samples: []writev2.Sample{{Timestamp: s.t, Value: s.v}}})
	}
	req.Symbols = table.Symbols()
	raw, err := req.Marshal()
	require.NoError(t, err)
	return snappy.Encode(nil, raw)
}

// sendEachWay sends a write to the first node with each protocol that can express it, and returns the statuses by column.
func (b *bed) sendEachWay(w anyWrite) map[string]string {
	c := b.callerOf("http://"+b.nodes[0].cfg.Write, w.token)
	post := func(path string, raw []byte, encoding string, header ...string) string {
		header = append([]string{"Content-Type", "application/x-protobuf", "Content-Encoding", cmp.Or(w.encoding, encoding), "THANOS-TENANT", w.tenant, "Origin", w.origin}, header...)
		if w.method == http.MethodGet {
			raw = nil // a redirect drops the body
		}
		code, text := c.send(cmp.Or(w.method, http.MethodPost), cmp.Or(w.path, path), raw, header...)
		assert.Equal(b.t, code == http.StatusTooManyRequests || code == http.StatusServiceUnavailable, strings.Contains(text, "Retry-After:["), text)
		return strconv.Itoa(code)
	}
	var text []byte
	for _, s := range w.samples {
		text = fmt.Appendf(text, "%s%s %v %d\n", s.labels.Get("__name__"), labels.NewBuilder(s.labels).Del("__name__").Labels(), s.v, s.t)
	}
	export, err := w.otlp().MarshalProto()
	require.NoError(b.t, err)
	got := map[string]string{
		"Prometheus": post("/api/v1/receive", snappy.Encode(nil, body(w.samples...)), "snappy"),
		"vmagent":    post("/api/v1/write", zstdOf(b.t)(vmagentBlock(w.samples)), "zstd", "User-Agent", "vmagent", "X-VictoriaMetrics-Remote-Write-Version", "1"),
		"text":       post("/api/v1/import/prometheus", text, "identity", "Content-Type", "text/plain"),
		"OTLP/HTTP":  post("/api/v1/otlp/v1/metrics", export, "identity"),
	}
	assert.Equal(b.t, got["Prometheus"], post("/api/v1/receive", w.v2(b.t), "snappy", "Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request"))
	if w.method+w.path+w.encoding+w.origin != "" {
		return got
	}
	conn, err := dialGRPC(b.nodes[0].node.Addresses().OTLP, insecure.NewCredentials())
	require.NoError(b.t, err)
	defer conn.Close()
	ctx := metadata.AppendToOutgoingContext(b.t.Context(), "thanos-tenant", w.tenant)
	if w.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+w.token)
	}
	_, err = pmetricotlp.NewGRPCClient(conn).Export(ctx, w.otlp())
	got["OTLP/gRPC"] = status.Code(err).String()
	assert.Equal(b.t, got["OTLP/gRPC"] == "Unavailable", len(status.Convert(err).Details()) > 0, "RetryInfo of %v", err)
	_, err = b.routerTo(0).RemoteWrite(b.t.Context(), &storepb.WriteRequest{Tenant: w.tenant, Timeseries: routed(b.t, w.samples...)})
	got["Thanos router"] = status.Code(err).String()
	return got
}

func TestWritesGetTheStatusesOfTheManual(t *testing.T) {
	table := readAnswerTable(t)
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) { c.OTLP = c.Advertise + ":0" })
		// These outcomes need another setup: see story_webconfig_test.go, story_router_test.go and package otlpgrpc.
		covered := []string{rowWebRate, rowRouterLarge, rowRouterBad, rowInternal}
		expect := func(outcome string, w anyWrite) {
			t.Helper()
			covered = append(covered, outcome)
			want := table.row(t, outcome).status
			for sender, got := range b.sendEachWay(w) {
				if want[sender] != "" {
					assert.Equal(t, want[sender], got, "%s, %s", outcome, sender)
				}
			}
		}
		of := func(pairs ...string) []sample {
			return []sample{{labels.FromStrings(append(pairs, "__name__", "m")...), time.Now().UnixMilli(), 1}}
		}
		old := batch("old", 1, time.Now().Add(-48*time.Hour).UnixMilli())
		b.cli(0, "tenant", "create", "a", "--series-per-request", "3")
		b.cli(0, "tenant", "create", "full", "--active-series", "1")
		b.cli(0, "tenant", "create", "fast", "--samples-per-second", "1", "--burst-samples", "1")
		b.cli(0, "tenant", "create", "paused", "--state", "suspended")
		b.cli(0, "tenant", "create", "pair", "--ha", "--ha-failover", "1h")
		b.write(0, "fast", batch("m", 1000, time.Now().UnixMilli())...)
		for range 10 {
			b.write(0, "pair", of("cluster", "c", "__replica__", "a")...)
			b.verdict(0, "full", snappy.Encode(nil, body(batch("first", 10, time.Now().UnixMilli())...)))
			time.Sleep(time.Second)
		}
		expect(rowStored, anyWrite{tenant: "a", samples: of()})
		expect(rowSome, anyWrite{tenant: "a", samples: append(of(), old...)})
		expect(rowAll, anyWrite{tenant: "a", samples: old})
		expect(rowAll, anyWrite{tenant: "full", samples: of()})
		expect(rowMalformed, anyWrite{tenant: "../a", samples: of()})
		expect(rowLarge, anyWrite{tenant: "a", samples: batch("m", 4, time.Now().UnixMilli())})
		expect(rowUnsupported, anyWrite{tenant: "a", samples: of(), encoding: "br"})
		expect(rowRate, anyWrite{tenant: "fast", samples: of()})
		expect(rowStandby, anyWrite{tenant: "pair", samples: of("cluster", "c", "__replica__", "b", "only", "b")})
		expect(rowTenant, anyWrite{tenant: "paused", samples: of()})
		expect(rowPath, anyWrite{tenant: "a", samples: of(), path: "/api/prom/push"})
		expect(rowPage, anyWrite{tenant: "a", samples: of(), origin: "http://example.org"})
		expect(rowMethod, anyWrite{tenant: "a", samples: of(), method: http.MethodGet})

		b.cli(0, "settings", "set", "split_tenant_label=team", "auto_create_tenants=false")
		expect(rowLabel, anyWrite{tenant: "a", samples: of("team", "typo")})
		expect(rowLabel, anyWrite{tenant: "a", samples: append(of("team", "typo"), of("team", "../a")...)})
		expect(rowSome, anyWrite{tenant: "a", samples: append(of("team", "typo"), of()...)})
		expect(rowTenant, anyWrite{tenant: "a", samples: of("team", "paused")})
		expect(rowTenant, anyWrite{tenant: "a", samples: append(of("team", "paused"), of("team", "typo")...)})
		expect(rowTenant, anyWrite{tenant: "typo", samples: of("team", "a")})
		expect(rowRate, anyWrite{tenant: "a", samples: append(of("team", "fast"), of()...)})
		expect(rowRate, anyWrite{tenant: "a", samples: append(of("team", "fast"), of("team", "pair", "cluster", "c", "__replica__", "b", "only", "b")...)})
		token := b.newTenantToken("a", "--also", "full", "--access", "write")
		require.Equal(t, table.row(t, rowLabel).status["vmagent"], b.sendEachWay(anyWrite{tenant: "a", token: token, samples: of("team", "paused")})["vmagent"])

		b.cli(0, "settings", "set", "tenant_auth=token")
		expect(rowCredential, anyWrite{tenant: "a", samples: of()})
		b.cli(0, "settings", "set", "tenant_auth=header")
		trusted, _ := b.safeSettings()
		b.cli(0, "settings", "set", "trusted_networks=192.0.2.1")
		expect(rowUntrusted, anyWrite{tenant: "a", samples: of()})
		b.cli(0, "settings", "set", "trusted_networks="+strings.Join(trusted, ","))
		b.stop(1)
		b.stop(2)
		expect(rowNotReady, anyWrite{tenant: "a", samples: of()})
		for _, row := range table {
			assert.True(t, slices.ContainsFunc(covered, func(part string) bool { return strings.Contains(row.outcome, part) }), "no write has the outcome %q", row.outcome)
		}
	})
}

// requireNoWriteFailure sends refused writes for longer than any alert about writes waits. They must fire
// MusterWritesRefused, but not MusterWritesFail, also not with the rules of the last release.
func (b *bed) requireNoWriteFailure(send func()) {
	old, err := os.ReadFile("testdata/rules-0.9.0.yml")
	require.NoError(b.t, err)
	targets := func() []alerttest.Target {
		return []alerttest.Target{alerttest.HTTPTarget("n1", b.client, "http://"+b.nodes[0].cfg.HTTP+"/metrics")}
	}
	const scale = 0.2
	current := alerttest.Start(b.t, alerttest.Config{Targets: targets, Scale: scale})
	defer current.Stop()
	released := alerttest.Start(b.t, alerttest.Config{Targets: targets, Scale: scale, Rules: old})
	defer released.Stop()
	for range 24 {
		send()
		time.Sleep(10 * time.Second)
	}
	require.Empty(b.t, released.History())
	require.NotContains(b.t, fmt.Sprint(current.History()), "MusterWritesFail")
	require.Contains(b.t, fmt.Sprint(current.Firing()), "MusterWritesRefused")
}

func TestARateLimitIsNoFailureOfWrites(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "fast", "--samples-per-second", "1", "--burst-samples", "1")
		b.write(0, "fast", batch("m", 1000, time.Now().UnixMilli())...)
		b.requireNoWriteFailure(func() {
			code, text := b.post(0, "fast", snappy.Encode(nil, body(batch("m", 1, time.Now().UnixMilli())...)))
			require.Equal(t, http.StatusServiceUnavailable, code, text)
		})
	})
}

func TestAnUntrustedSenderIsNoFailureOfWrites(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		stranger := b.callerAt("203.0.113.9", "http://"+b.nodes[0].cfg.Write, "")
		b.requireNoWriteFailure(func() { stranger.pushes("m 1", http.StatusServiceUnavailable) })
		var senders any
		require.Equal(t, http.StatusOK, b.report(0, "/senders", &senders))
		require.Contains(t, fmt.Sprint(senders), "203.0.113.9 is not in trusted_networks")
	})
}
