package e2e

import (
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestResponsesExplainWhatReplacesTenantFederation(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		several := b.tenantCaller(b.newTenantToken("a", "--also", "b", "--access", "read"))
		selector := url.QueryEscape(`m{__tenant_id__!="b"}`)
		for _, path := range []string{
			"query?query=" + selector, "query_range?start=0&end=60&step=60&query=" + url.QueryEscape("sum by (__tenant_id__) (m)"),
			"series?match[]=" + selector, "label/__tenant_id__/values",
		} {
			several.gets("/api/v1/"+path, http.StatusOK, "does not add the label __tenant_id__: use tenant_id")
		}
		require.NotContains(t, several.gets("/api/v1/query?query=m", http.StatusOK, ""), "warnings")

		b.tenantCaller(b.newTenantToken("a")).gets("/api/v1/query?query=m", http.StatusForbidden, "--also", "X-Scope-OrgID", "a|b")
		operator := several
		operator.client = socketClient(b.nodes[0].node)
		operator.base = "http://muster"
		operator.token = ""
		operator.gets("/api/v1/query?query=m&tenant="+url.QueryEscape("a|b"), http.StatusBadRequest, "names several tenants")

		file := filepath.Join(t.TempDir(), "rules.yml")
		require.NoError(t, os.WriteFile(file, []byte(`groups: [{name: g, source_tenants: [a, b], rules: [{record: r, expr: m}]}]`), 0o600))
		_, messages, code := b.try(0, "rules", "apply", "--tenant", "a", file)
		require.NotZero(t, code)
		require.Contains(t, messages, "the tenant field rules.also")
	})
}
