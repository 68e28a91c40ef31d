//go:build integration

package e2e

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
)

func TestOneBrowserServesTwoTenants(t *testing.T) {
	t.Parallel()
	n := slottedBed(t, 1, 1, fewSlots)
	n.cli(0, "tenant", "create", "team-a")
	n.cli(0, "tenant", "create", "team-b")
	n.cli(0, "settings", "set", "tenant_auth=token")
	const link = "/graph?g0.expr=6*7&tenant="
	waiting := browse(t, "http://"+n.nodes[0].cfg.Write)
	waiting.sees("sign-in", "Sign in")

	first := waiting.tab(link + "team-a")
	token := n.newTenantToken("team-a")
	first.write("token", token)
	first.do(clickOn(chromedp.CSS("[type=checkbox]")))
	first.clickAndLoad("sign-in")
	first.sees("results", "42")
	waiting.sees("cluster", "team-a")
	assert.Equal(t, token, evaluate[string](waiting, `localStorage['muster-token'] || ''`), "a shared token stays remembered")

	second := waiting.tab(link + "team-b")
	assert.Contains(t, second.sees("refused", "team-a"), `this link is for tenant "team-b"`)
	assert.Empty(t, second.texts("results"))
	second.write("token", n.newTenantToken("team-b"))
	second.do(clickOn(chromedp.CSS("[type=checkbox]")))
	second.clickAndLoad("sign-in")
	second.sees("results", "42")

	for _, tenant := range []string{"team-a", "team-b"} {
		waiting.tab(link+tenant).sees("cluster", tenant)
	}
}

func TestTheTenantsConsoleKeepsSecrets(t *testing.T) {
	t.Parallel()
	n := slottedBed(t, 1, 1, fewSlots)
	n.cli(0, "tenant", "create", "a")
	link := "http://" + n.nodes[0].cfg.Write + "/graph?tenant=a&g0.expr="
	b := browse(t, link+"former")
	history := func(latest string) string {
		b.sees("answer", "0 results")
		b.click("run")
		return b.sees("history", latest)
	}
	history("former")
	b.do(chromedp.Navigate(link + "second"))
	assert.Contains(t, history("second"), "former")
	n.cli(0, "tenant", "delete", "a")
	n.cli(0, "tenant", "create", "a")
	b.do(chromedp.Navigate(link + "third"))
	assert.NotContains(t, history("third"), "former", "the history belongs to the deleted tenant")

	const shown = `import('/console/api.js').then((m) => new m.Problem(422, { error: %q }, [%q]).message)`
	for _, c := range []struct{ cause, text, want string }{
		{"cancelled_by_operator", "the query was cancelled by operator token ab12", "the query was cancelled by an operator"},
		{"cancelled_by_tenant", "the query was cancelled by tenant a at 192.0.2.1", "the query was cancelled by this tenant"},
		{"query_memory", "the node's series use 900 MiB", "not enough memory for this query: ask for a shorter range or fewer series, or try again later"},
		{"other", "1:1: incomplete answer", "1:1: incomplete answer"},
	} {
		assert.Equal(t, c.want, evaluate[string](b, fmt.Sprintf(shown, c.text, c.cause)))
	}

	b.do(clickOn(chromedp.CSS("nav a")))
	assert.Contains(t, b.sees("refusals", "Nothing was refused"), "an unknown token", "an empty list does not prove that all samples were stored")

	b.click("switch-tenant")
	b.write("tenant", n.newTenantToken("a")+"\r")
	b.sees("refused", "belongs in the first field")
	assert.NotContains(t, evaluate[string](b, `location.href`), "MUSTER")
}

func TestAnUntrustedBrowserIsNotAskedForATokenWithoutTLS(t *testing.T) {
	t.Parallel()
	n := slottedBed(t, 1, 1, fewSlots)
	n.cli(0, "settings", "set", "trusted_networks=none")
	page := browse(t, "http://"+n.nodes[0].cfg.Write)
	page.sees("refused", "is not in trusted_networks")
	assert.Empty(t, page.texts("sign-in"))

	page.clickAndLoad("use-https")
	page.sees("sign-in", "Sign in")
	assert.Empty(t, page.texts("refused"))
}
