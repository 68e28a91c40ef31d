package admin

import (
	"io/fs"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheConsolesTableOfPermissionsMatchesTheRoles(t *testing.T) {
	page, err := os.ReadFile("../../docs/console-reference.md")
	require.NoError(t, err)
	row := func(r role) string {
		_, rest, _ := strings.Cut(string(page), "\n| "+r.String()+" token")
		line, _, _ := strings.Cut(rest, "\n")
		return line
	}
	documented := map[string]bool{}
	for _, action := range []struct{ view, method, path, text string }{
		{"tenant.js", "GET", "/tenants/a/tokens", "viewing every page"},
		{"query.js", "POST", "/query", "querying all tenants"},
		{"tenant.js", "PUT", "/tenants/a", "changing limits"},
		{"nodes.js", "POST", "/cluster/members/n1/drain", "draining"},
		{"nodes.js", "DELETE", "/cluster/members/n1", "removing nodes"},
		{"deletions.js", "POST", "/tenants/a/series-deletions/1/undo", "undoing deletions"},
		{"queries.js", "DELETE", "/queries/1", "cancelling queries"},
	} {
		need := requiredRole(httptest.NewRequest(action.method, "/api/v1"+action.path, nil))
		require.Contains(t, row(need), action.text)
		documented[action.view] = documented[action.view] || need == operator
	}
	views := os.DirFS("../console/web/views")
	names, err := fs.Glob(views, "*.js")
	require.NoError(t, err)
	require.NotEmpty(t, names)
	for _, name := range names {
		source, err := fs.ReadFile(views, name)
		require.NoError(t, err)
		require.Equal(t, documented[name], strings.Contains(string(source), "can('operator')"), name)
		require.NotContains(t, string(source), "can('admin')", "the table gives admins no further action")
	}
}
