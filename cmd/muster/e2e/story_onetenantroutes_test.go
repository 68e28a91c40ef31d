package e2e

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRoutesForOneTenantNameTheTenantsThatTheyLeaveOut(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		several := b.tenantCaller(b.newTenantToken("b", "--also", "a,c,shared", "--access", "read"))
		plain := b.tenantCaller(b.newTenantToken("a"))
		b.cli(0, "tenant", "delete", "shared")
		for _, path := range append([]string{"/api/v1/rules", "/api/v1/alerts", "/api/v1/status/tsdb"}, tenantViewPaths...) {
			several.gets(path, http.StatusOK, `"warnings":["this response covers only tenant b, and leaves out a, c:`)
			several.gets(path, http.StatusOK, "only tenant a, and leaves out c:", "X-Scope-OrgID", "c|a")
			require.NotContains(t, several.gets(path, http.StatusOK, "", "X-Scope-OrgID", "c"), "warnings")
			require.NotContains(t, plain.gets(path, http.StatusOK, ""), "warnings")
		}
	})
}
