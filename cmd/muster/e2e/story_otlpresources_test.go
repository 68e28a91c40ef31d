package e2e

import (
	"encoding/json"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/cmd/muster/server"
)

// exportTwoHosts sends a data point of the host web1 over HTTP and of web2 over gRPC, and returns the
// warning that both responses have. Their os.type becomes a label only if it is promoted.
func (b *bed) exportTwoHosts(tenant string) string {
	t := b.t
	t.Helper()
	from := func(host string) pmetricotlp.ExportRequest {
		time.Sleep(time.Second)
		r := visitors(time.Now(), 1)
		r.Metrics().ResourceMetrics().At(0).Resource().Attributes().PutStr("host.name", host)
		r.Metrics().ResourceMetrics().At(0).Resource().Attributes().PutStr("os.type", "linux")
		return r
	}
	body, err := from("web1").MarshalJSON()
	require.NoError(t, err)
	a, err := fleet.Ask(t.Context(), b.client, http.MethodPost, "http://"+b.nodes[1].cfg.Write+"/api/v1/otlp/v1/metrics",
		map[string]string{"THANOS-TENANT": tenant, "Content-Type": "application/json"}, body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, a.Status, "%s", a.Body)
	first := pmetricotlp.NewExportResponse()
	require.NoError(t, first.UnmarshalJSON(a.Body))

	conn, err := dialGRPC(b.nodes[2].node.Addresses().OTLP, insecure.NewCredentials())
	require.NoError(t, err)
	defer conn.Close()
	second, err := pmetricotlp.NewGRPCClient(conn).Export(metadata.AppendToOutgoingContext(t.Context(), "thanos-tenant", tenant), from("web2"))
	require.NoError(t, err)
	require.Zero(t, first.PartialSuccess().RejectedDataPoints()+second.PartialSuccess().RejectedDataPoints())
	require.Equal(t, first.PartialSuccess().ErrorMessage(), second.PartialSuccess().ErrorMessage())
	return first.PartialSuccess().ErrorMessage()
}

// otlpAlarms returns the alarms about OTLP in node i's status, which the console also shows.
func (b *bed) otlpAlarms(i int) (all []clusterstatus.Alarm) {
	var st clusterstatus.Status
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(i, "cluster", "status", "-o", "json")), &st))
	for _, a := range st.Alarms {
		if strings.Contains(a.Text, "OTLP") {
			all = append(all, a)
		}
	}
	return all
}

func TestPromotedAttributesBecomeLabels(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) { c.OTLP = c.Advertise + ":0" })
		promotes := func(tenant string) bool {
			t.Helper()
			time.Sleep(6 * time.Minute)
			require.Empty(t, b.exportTwoHosts(tenant))
			require.Len(t, b.query(0, "-t", tenant, `visitors{host_name=~"web."}`), 2)
			return len(b.query(0, "-t", tenant, `visitors{os_type="linux"}`)) == 2
		}
		b.cli(0, "tenant", "create", "a")
		require.False(t, promotes("a"))
		require.Empty(t, b.otlpAlarms(0))
		b.cli(0, "tenant", "set", "a", "--promote-resource-attributes", "os.type")
		require.True(t, promotes("a"))
		require.Contains(t, b.cli(0, "cluster", "events"), "otlp.promote_resource_attributes")

		file := b.save("tenants.yaml", "- id: from-file\n  otlp:\n    promote_resource_attributes: [os.type]\n- id: none\n  otlp: {promote_resource_attributes: []}\n")
		b.cli(0, "tenant", "apply", "-f", file)
		require.NotContains(t, b.cli(0, "tenant", "apply", "-f", file), "promote", "the file and the cluster agree")
		require.True(t, promotes("from-file"))
		b.cli(0, "settings", "set", "tenant_defaults.otlp.promote_resource_attributes=os.type")
		require.True(t, promotes("created-by-its-first-write"))
		require.False(t, promotes("none"), "an empty list overrides the default")

		listed, snapshot := b.cli(0, "tenant", "show", "a"), filepath.Join(b.dir, "backup")
		require.Contains(t, listed, "os.type")
		b.cli(0, "snapshot", "save", snapshot)
		b.cli(0, "tenant", "set", "a", "--promote-resource-attributes", "")
		require.False(t, promotes("a"))
		b.cli(0, "snapshot", "restore", snapshot)
		require.True(t, promotes("a"))
	})
}
