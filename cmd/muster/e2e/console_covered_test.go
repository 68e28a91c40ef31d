//go:build integration

package e2e

import (
	"fmt"
	"net/http/httptest"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/console"
	"github.com/muster-metrics/muster/api/console/consoletest"
)

func TestTheTenantsConsoleOffersTheCoveredTenants(t *testing.T) {
	t.Parallel()
	const token = "MUSTERT1.a.b"
	s := httptest.NewServer(console.ForTenants(consoletest.Cluster{}.WritePort(token, "own", "shared")))
	t.Cleanup(s.Close)
	b := browse(t, s.URL+"/#/query?expr=up&show=table&metrics=true&tenant=third")
	b.write("token", token)
	b.clickAndLoad("sign-in")
	b.sees("answer", "2 results")
	b.sees("metric", "metric of all")
	b.screenshot("covered-query")
	b.chooseTenant("shared")
	require.Contains(t, b.sees("answer", "1 result"), "shared")
	b.sees("metric", "metric of shared")

	open := func(view string) { b.do(clickOn(chromedp.CSS(`nav a[href^="#/` + view + `?"]`))) }
	open("")
	b.sees("limits", "usage of shared")
	b.sees("limits", "limit of shared")
	b.sees("refusals", "refusal of shared")
	require.NotContains(t, b.texts("covered"), "all")
	open("cardinality")
	b.sees("seriesCountByMetricName", "metric of shared")
	open("queries")
	b.sees("running-query", "query of shared")
	open("rules")
	b.sees("rule-group", "group of shared")
	b.click("open-group")
	b.sees("rule", "rule of shared")
	require.Equal(t, "#/query?tenant=shared&expr=up", evaluate[string](b, `document.querySelector('[data-test=rule-graph]').hash`))
	b.goTo("rules")
	b.sees("rule-group", "group of own")

	linked := b.tab("/graph?g0.expr=up&tenant=shared") // gets its token from the first tab
	require.Contains(t, linked.sees("answer", "1 result"), "shared")
	linked.chooseTenant("*")
	linked.sees("answer", "2 results")
}

func (b *browser) chooseTenant(value string) {
	b.t.Helper()
	evaluate[bool](b, fmt.Sprintf(`Object.assign(document.querySelector('[data-test=covered]'), { value: %q }).dispatchEvent(new Event('change'))`, value))
}

func TestTheConsoleOfARealNodeQueriesTheCoveredTenants(t *testing.T) {
	t.Parallel()
	node := teamsBed(t, 1)
	node.writesTeams(node.newTenantToken("shared", "--also", "a,b"), "", 204, "", "a", "b")
	b := browse(t, "http://"+node.nodes[0].cfg.Write+"/#/query?expr=m&show=table")
	b.write("token", node.newTenantToken("a", "--also", "shared", "--access", "read"))
	b.clickAndLoad("sign-in")
	require.NotContains(t, b.sees("answer", "2 results"), "incomplete")
	b.chooseTenant("shared")
	require.Contains(t, b.sees("answer", "1 result"), "shared")
}
