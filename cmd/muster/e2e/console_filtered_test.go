//go:build integration

package e2e

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheConsoleOffersABoundTokenOnlyQueries(t *testing.T) {
	t.Parallel()
	m := newManual(t)
	m.tenantCaller(m.token).pushes("up{customer=\"acme\"} 1\nup{customer=\"other\"} 1", http.StatusNoContent)
	b := browse(t, "http://"+m.nodes[0].cfg.Write+"/#/cardinality?expr=up&show=table")
	b.write("token", m.newTenantToken("team-a", "--access", "read", "--match", acmeSelector))
	b.clickAndLoad("sign-in")
	require.Contains(t, b.sees("answer", "1 result"), "acme")
	views := evaluate[[]string](b, `[...document.querySelectorAll('nav a[href^="#"]')].map((a) => a.textContent.trim())`)
	require.Equal(t, []string{"Query"}, views)
}
