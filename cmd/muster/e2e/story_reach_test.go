package e2e

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// reportsReach requires the same retention in all status routes.
func (c tokenCaller) reportsReach(want string, header ...string) {
	c.t.Helper()
	c.gets("/api/v1/status/flags", http.StatusOK, `"storage.tsdb.retention.time":"`+want+`"`, header...)
	c.gets("/api/v1/status/runtimeinfo", http.StatusOK, `"storageRetention":"`+want+`"`, header...)
	c.gets("/api/v1/status/config", http.StatusOK, ` time: `+want+`\n`, header...)
}

func TestStatusRoutesReportHowFarQueriesReach(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newUndoBed(t, 1)
		for _, args := range []string{
			"year --retention 2d --bucket-retention 1y --experimental-functions", "local --retention 30d --bucket-retention 3d",
			"forever --retention 2d", "unlimited --retention 0",
		} {
			b.cli(0, strings.Fields("tenant create "+args)...)
		}
		anyone := b.tenantCaller("")
		several := b.tenantCaller(b.newTenantToken("year", "--also", "local", "--access", "read"))
		for tenant, want := range map[string]string{"year": "1y", "local": "30d", "forever": "100y", "unlimited": "100y"} {
			anyone.reportsReach(want, "THANOS-TENANT", tenant)
		}
		several.reportsReach("1y")
		several.reportsReach("30d", "X-Scope-OrgID", "local")
		several.gets("/api/v1/status/flags", http.StatusOK, "promql-experimental-functions", "X-Scope-OrgID", "year")
		require.NotContains(t, several.gets("/api/v1/status/flags", http.StatusOK, ""), "promql-experimental-functions")

		b.cli(0, "settings", "set", "history=off")
		for tenant, want := range map[string]string{"year": "2d", "local": "30d", "forever": "2d", "unlimited": "100y"} {
			anyone.reportsReach(want, "THANOS-TENANT", tenant)
		}
		several.reportsReach("30d")
	})
}
