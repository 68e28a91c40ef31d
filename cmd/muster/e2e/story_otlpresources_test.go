package e2e

import (
	"encoding/json"
	"fmt"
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
	"github.com/muster-metrics/muster/scripts/testkit"
)

// exportTwoHosts sends a data point of the host web1 over HTTP and of web2 over gRPC, and returns the
// warning that both responses have.
func (b *bed) exportTwoHosts(tenant string) string {
	t := b.t
	t.Helper()
	from := func(host string) pmetricotlp.ExportRequest {
		time.Sleep(time.Second) // merged hosts would otherwise conflict
		r := visitors(time.Now(), 1)
		r.Metrics().ResourceMetrics().At(0).Resource().Attributes().PutStr("host.name", host)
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

func TestOTLPHostsAreNotMergedUnnoticed(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) { c.OTLP = c.Advertise + ":0" })
		promotes := func(tenant string) {
			t.Helper()
			require.Empty(t, b.exportTwoHosts(tenant))
			require.Len(t, b.query(0, "-t", tenant, `visitors{host_name=~"web."}`), 2)
		}
		b.cli(0, "tenant", "create", "a", "--promote-resource-attributes", "os.type")
		require.Contains(t, b.exportTwoHosts("a"), "add host.name to the tenant's otlp.promote_resource_attributes")
		require.Len(t, b.query(0, "-t", "a", "visitors"), 1)
		for i := range b.nodes {
			testkit.Until(t, fmt.Sprintf("n%d warns", i+1), func() bool { return len(b.otlpAlarms(i)) == 1 })
		}
		require.Contains(t, b.cli(0, "cluster", "status"), "tenant a: OTLP resources that differ only in host.name are merged")
		advice := b.otlpAlarms(0)[0].Next[0].Command
		require.Equal(t, "muster tenant set a --promote-resource-attributes os.type,host.name", advice)
		b.cli(0, strings.Fields(advice)[1:]...)
		require.Empty(t, b.otlpAlarms(0))
		promotes("a")
		require.Contains(t, b.cli(0, "cluster", "events"), "otlp.promote_resource_attributes")

		file := b.save("tenants.yaml", "- id: from-file\n  otlp:\n    promote_resource_attributes: [host.name]\n- id: none\n  otlp: {promote_resource_attributes: []}\n")
		b.cli(0, "tenant", "apply", "-f", file)
		require.NotContains(t, b.cli(0, "tenant", "apply", "-f", file), "promote", "the file and the cluster agree")
		promotes("from-file")
		b.cli(0, "settings", "set", "tenant_defaults.otlp.promote_resource_attributes=host.name")
		promotes("created-by-its-first-write")
		require.NotEmpty(t, b.exportTwoHosts("none"), "an empty list overrides the default")

		listed, snapshot := b.cli(0, "tenant", "show", "a"), filepath.Join(b.dir, "backup")
		require.Contains(t, listed, "host.name")
		b.cli(0, "snapshot", "save", snapshot)
		b.cli(0, "tenant", "set", "a", "--promote-resource-attributes", "")
		require.NotEmpty(t, b.exportTwoHosts("a"))
		b.cli(0, "snapshot", "restore", snapshot)
		promotes("a")

		time.Sleep(6 * time.Minute)
		require.Empty(t, b.otlpAlarms(0), "the senders of the tenant none have stopped")
	})
}
