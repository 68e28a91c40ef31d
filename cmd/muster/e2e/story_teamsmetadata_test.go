package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// describesWith sends remote write 1.0 metadata through the last node. Each entry has the form "TYPE FAMILY HELP".
func (b *bed) describesWith(token string, entries ...string) {
	b.t.Helper()
	req := &prompb.WriteRequest{}
	for _, entry := range entries {
		f := strings.SplitN(entry, " ", 3)
		kind := prompb.MetricMetadata_MetricType(prompb.MetricMetadata_MetricType_value[strings.ToUpper(f[0])])
		req.Metadata = append(req.Metadata, prompb.MetricMetadata{Type: kind, MetricFamilyName: f[1], Help: f[2]})
	}
	raw, err := req.Marshal()
	require.NoError(b.t, err)
	code, text := b.verdict(len(b.nodes)-1, "", snappy.Encode(nil, raw), "Authorization", "Bearer "+token)
	require.Equal(b.t, http.StatusNoContent, code, text)
}

// writesWith sends samples through the first node, and requires that all are stored.
func (b *bed) writesWith(token string, samples ...sample) {
	b.t.Helper()
	code, text := b.verdict(0, "", snappy.Encode(nil, body(samples...)), "Authorization", "Bearer "+token)
	require.Equal(b.t, http.StatusNoContent, code, text)
}

// seesMetadata requires the entries that a token gets from the first node, in the form of describesWith.
func (b *bed) seesMetadata(token, params string, want ...string) {
	b.t.Helper()
	var text string
	testkit.Eventually(b.t, "the metadata is complete", func() error {
		var code int
		code, text = b.tenantCaller(token).send(http.MethodGet, "/api/v1/metadata?"+params, nil)
		if code != http.StatusOK {
			return fmt.Errorf("%d %s", code, text)
		}
		return nil
	})
	var response struct {
		Data map[string][]struct{ Type, Help string }
	}
	_, text, _ = strings.Cut(text, "\n")
	require.NoError(b.t, json.Unmarshal([]byte(text), &response))
	var got []string
	for family, list := range response.Data {
		for _, d := range list {
			got = append(got, strings.TrimSpace(d.Type+" "+family+" "+d.Help))
		}
	}
	require.ElementsMatch(b.t, want, got, params)
}

func TestATeamGetsTheMetadataThatItsSenderSendsSeparately(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 3)
		sender := b.newTenantToken("shared", "--also", "a,b", "--access", "write")
		b.writesWith(sender, currentSample("load"), currentSample("audits", "team", "b"), currentSample("queue", "team", "b"),
			currentSample("queue", "team", "a"), currentSample("orders_total", "team", "a"), currentSample("wait_bucket", "team", "a"))
		b.describesWith(sender, "gauge load shared", "gauge audits of b", "gauge queue of b", "gauge queue of a", "counter orders of a", "histogram wait of a")
		unrelated := b.newTenantToken("c")
		b.writesWith(unrelated, currentSample("orders_total"), currentSample("audits"))
		b.describesWith(unrelated, "counter orders of c", "gauge idle of c")
		b.newTenantToken("c", "--also", "a", "--access", "read")
		own := b.newTenantToken("a", "--access", "read")
		ofA := []string{"counter orders of a", "gauge queue", "histogram wait of a"}

		b.seesMetadata(own, "", ofA...)
		b.seesMetadata(own, "metric=wait", "histogram wait of a")
		b.seesMetadata(own, "metric=audits")
		b.seesMetadata(own, "limit=1", "counter orders of a")
		b.seesMetadata(unrelated, "", "counter orders of c", "gauge idle of c")
		b.seesMetadata(b.newTenantToken("shared"), "", "gauge load shared")
		b.seesMetadata(b.newTenantToken("a", "--also", "shared", "--access", "read"), "", append(ofA, "gauge load shared")...)
		b.seesMetadata(b.newTenantToken("a", "--also", "shared,b", "--access", "read"), "metric=queue", "gauge queue of a", "gauge queue of b")

		for i := range b.nodes {
			b.stop(i)
			b.start(i)
		}
		b.seesMetadata(own, "", ofA...)
	})
}

func TestATeamGetsTheMetadataOfTheDefaultTenantsSenderInHeaderMode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		b.cli(0, "settings", "set", "tenant_auth=header", "default_tenant=shared")
		b.write(0, "", currentSample("orders", "team", "a"), currentSample("audits", "team", "a"))
		b.describes(0, "shared", prompb.MetricMetadata{Type: prompb.MetricMetadata_GAUGE, MetricFamilyName: "orders", Help: "of a"})
		b.describes(0, "c", prompb.MetricMetadata{Type: prompb.MetricMetadata_GAUGE, MetricFamilyName: "audits", Help: "of c"})
		b.seesMetadata(b.newTenantToken("a"), "", "gauge orders of a")
	})
}

// describedV2 returns a remote write 2.0 body with the gauge queue. Each entry has the form "TEAM HELP".
func describedV2(t *testing.T, withExemplars bool, entries ...string) []byte {
	table, req := writev2.NewSymbolTable(), &writev2.Request{}
	for _, entry := range entries {
		team, help, _ := strings.Cut(entry, " ")
		s := currentSample("queue", "team", team)
		one := writev2.TimeSeries{
			LabelsRefs: table.SymbolizeLabels(s.labels, nil), Samples: []writev2.Sample{{Value: 1, Timestamp: s.t}},
			Metadata: writev2.Metadata{Type: writev2.Metadata_METRIC_TYPE_GAUGE, HelpRef: table.Symbolize(help)},
		}
		if withExemplars {
			one.Exemplars = []writev2.Exemplar{{LabelsRefs: one.LabelsRefs[2:], Value: 1, Timestamp: s.t}}
		}
		req.Timeseries = append(req.Timeseries, one)
	}
	req.Symbols = table.Symbols()
	raw, err := req.Marshal()
	require.NoError(t, err)
	return snappy.Encode(nil, raw)
}

func TestMetadataOfASeriesIsStoredInTheTenantOfTheSeries(t *testing.T) {
	entries := []string{"a same", "b same", "c of c", "uncovered planted"}
	v2 := func(withExemplars bool) func(*bed, string) {
		return func(b *bed, token string) {
			b.verdict(0, "", describedV2(b.t, withExemplars, entries...), "Authorization", "Bearer "+token,
				"Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request", "X-Prometheus-Remote-Write-Version", "2.0.0")
		}
	}
	otlp := func(b *bed, token string) {
		var metrics []string
		for _, entry := range entries {
			team, help, _ := strings.Cut(entry, " ")
			metrics = append(metrics, fmt.Sprintf(`{"name":"queue","description":%q,"gauge":{"dataPoints":[
				{"timeUnixNano":"%d","asDouble":1,"attributes":[{"key":"team","value":{"stringValue":%q}}]}]}}`, help, time.Now().UnixNano(), team))
		}
		export := `{"resourceMetrics":[{"scopeMetrics":[{"metrics":[` + strings.Join(metrics, ",") + `]}]}]}`
		b.tenantCaller(token).send(http.MethodPost, "/api/v1/otlp/v1/metrics", []byte(export), "Content-Type", "application/json")
	}
	for name, send := range map[string]func(*bed, string){"2.0": v2(false), "2.0 with exemplars": v2(true), "OTLP": otlp} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := teamsBed(t, 1)
				b.cli(0, "tenant", "create", "uncovered")
				sender := b.newTenantToken("shared", "--also", "a,b,c", "--access", "write")
				b.writesWith(sender, currentSample("queue"))
				b.describesWith(sender, "gauge queue shared")
				send(b, sender)
				for tenant, help := range map[string]string{"a": "same", "b": "same", "c": "of c", "shared": "shared"} {
					b.seesMetadata(b.newTenantToken(tenant), "", "gauge queue "+help)
				}
				b.seesMetadata(b.newTenantToken("uncovered"), "")
			})
		})
	}
}
