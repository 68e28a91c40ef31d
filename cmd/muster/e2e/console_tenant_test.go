//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/console/consoletest"
	"github.com/muster-metrics/muster/cluster/ruler/notify"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestATenantFollowsAnAlertIntoItsConsole reaches three nodes through a load balancer.
func TestATenantFollowsAnAlertIntoItsConsole(t *testing.T) {
	t.Parallel()
	var link atomic.Pointer[string]
	alertmanager := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var alerts []model.Alert
		if json.NewDecoder(r.Body).Decode(&alerts) == nil && len(alerts) > 0 {
			link.Store(&alerts[0].GeneratorURL)
		}
	}))
	t.Cleanup(alertmanager.Close)
	n := slottedBed(t, 3, 3, fewSlots, detectFailures, func(c *server.Config) {
		var err error
		c.Alertmanagers, err = notify.FromURLs(alertmanager.URL)
		require.NoError(t, err)
	})
	var requests, backends atomic.Int64
	backends.Store(3)
	balancer := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: n.nodes[requests.Add(1)%backends.Load()].cfg.Write})
	}})
	t.Cleanup(balancer.Close)

	const hostile, expr = consoletest.Hostile, `last_over_time(requests_total{path!="?&#%ü"}[1h]) + 1000`
	n.cli(0, "tenant", "create", "team-a", "--external-url", balancer.URL, "--active-series", "5000")
	series := labels.FromStrings("__name__", "requests_total", "path", hostile)
	n.write(0, "team-a", sample{series, time.Now().Add(-time.Minute).UnixMilli(), 7})
	n.write(0, "team-b", batch("m", 1, time.Now().UnixMilli())...)
	n.refusedOnEachNode("team-a", series)
	n.callerOf(balancer.URL, "").send(http.MethodPost, "/"+url.PathEscape(hostile), nil, "THANOS-TENANT", "team-a")
	n.cli(0, "rules", "apply", "-t", "team-a", yamlFile(t,
		fmt.Sprintf("groups: [{name: %[1]q, interval: 5s, rules: [{alert: %[1]q, expr: %[2]q, annotations: {summary: %[1]q}}]}]", hostile, expr)))
	token := n.newTenantToken("team-a", "--access", "read")
	n.cli(0, "settings", "set", "tenant_auth=token")
	testkit.Until(t, "the alert arrives", func() bool { return link.Load() != nil })

	b := browse(t, *link.Load())
	b.write("token", n.newTenantToken("team-a", "--access", "write"))
	b.clickAndLoad("sign-in")
	b.sees("refused", "write-only")
	b.write("token", token)
	b.clickAndLoad("sign-in")
	b.tenantSees("results", "1007")
	require.Equal(t, expr, strings.TrimSpace(b.texts("expression")))
	editorAddsLinesAndCompletes(b, "query?tenant=team-b")
	visitTenantViews(b)
	require.Empty(t, evaluate[[]string](b, `performance.getEntriesByType('resource').filter((e) => e.responseStatus === 404).map((e) => e.name)`))

	backends.Store(1)
	n.stop(1)
	n.stop(2)
	b.goTo("query?expr=requests_total")
	b.tenantSees("incomplete", "some data is unavailable")
	b.tenantSees("disruption", "No new alerts are sent") // the notice moves the button
	b.tenantSees("disruption", "Writes are failing")
	b.click("partial")
	b.tenantSees("warning", "may be incomplete")
	b.goTo("")
	b.tenantSees("refusals", "may be incomplete")
}

func visitTenantViews(b *browser) {
	b.goTo("nodes") // a tenant has no such view
	b.tenantSees("limits", "5,000")
	b.tenantSees("refusals", "3 samples")
	b.tenantSees("refusals", `requests_total{path="<img src=x`)
	b.tenantSees("refusals", "POST /"+consoletest.Hostile)
	b.goTo("cardinality")
	b.tenantSees("seriesCountByLabelValuePair", "path="+consoletest.Hostile)
	b.goTo("rules")
	b.tenantSees("rule-group", consoletest.Hostile)
	b.click("open-group")
	b.tenantSees("alert", "summary: "+consoletest.Hostile)
	require.True(b.t, strings.HasPrefix(b.texts("rule"), consoletest.Hostile))
	b.goTo("query?expr=" + url.QueryEscape(consoletest.Hostile))
	b.tenantSees("panel", "parse error")
	b.goTo("queries")
	b.do(clickOn(chromedp.CSS("[data-test=recent-queries] .switch button:last-child")))
	b.tenantSees("finished-query", consoletest.Hostile)
}

// tenantSees is like sees, and checks that the page shows no node, no other tenant and no injected element.
func (b *browser) tenantSees(name, want string) {
	b.t.Helper()
	b.sees(name, want)
	require.NotRegexp(b.t, `\bn\d\b|team-b|127\.\d+\.|\bring\b|undefined`, evaluate[string](b, `document.body.innerText`))
	require.Zero(b.t, evaluate[int](b, `document.querySelectorAll('body img[src]').length`))
}

// clickAndLoad clicks a button that loads the page again, and waits for the new page.
func (b *browser) clickAndLoad(name string) {
	b.t.Helper()
	evaluate[bool](b, `window.former = true`)
	b.click(name)
	b.until("the page has loaded again", func() bool {
		loaded, err := chromedp.Run(b.window, chromedp.Evaluate[bool](`!window.former && !!document.querySelector('main')`))
		return err == nil && loaded
	})
}

func TestTheTenantsConsoleWithoutTokens(t *testing.T) {
	t.Parallel()
	n := slottedBed(t, 1, 1, fewSlots)
	base := "http://" + n.nodes[0].cfg.Write
	series := labels.FromStrings("__name__", "m")
	n.write(0, "team-a", sample{series, time.Now().UnixMilli(), 2222})
	b := browse(t, base+"/graph?g0.expr=last_over_time(m[1h])&g0.tab=1")
	b.sees("unknown-tenant", "default-tenant does not exist")
	n.write(0, "", sample{series, time.Now().UnixMilli(), 1111})
	b.sees("guessed-tenant", "this page queries default-tenant")
	b.click("run")
	b.sees("results", "1111")
	b.click("switch-tenant")
	b.write("tenant", "team-a")
	b.clickAndLoad("sign-in")
	b.sees("results", "2222")
	require.Empty(t, b.texts("guessed-tenant"))

	for link, want := range map[string]string{
		"g1.expr=2&g0.expr=1&g0.tab=0&g0.range_input=1h30m&g0.end_input=2026-09-21+14:13:20&g0.step_input=20": "expr=1&expr2=2&range=5400&end=1790000000&step=20",
		"g0.expr=1&g0.tab=graph&g0.range_input=x&g0.end_input=x":                                              "expr=1",
		"g0.expr=1&g0.tab=0&g0.stacked=1":                                                                     "expr=1&stacked=1",
		"g0.expr=1&g0.tab=0&g0.stacked=0":                                                                     "expr=1",
		"g0.expr=1&g0.tab=graph&g0.display_mode=stacked":                                                      "expr=1&stacked=1",
		"g0.expr=1&g0.moment_input=2026-09-21T14:13:20Z":                                                      "expr=1&show=table&end=1790000000",
	} {
		b.do(chromedp.Navigate(base + "/graph?tenant=team-a&" + link))
		b.sees("answer", "1 result")
		require.Equal(t, base+"/?tenant=team-a#/query?"+want, evaluate[string](b, `location.href`))
	}

	b.click("switch-tenant")
	b.write("token", "MUSTER1.a.b.c\r")
	b.sees("refused", "works on the operator port")
	b.do(chromedp.Reload())
	b.click("switch-tenant")
	token := n.newTenantToken("team-a")
	b.write("token", token)
	b.clickAndLoad("sign-in")
	n.cli(0, "tenant", "set", "team-a", "--state", "suspended")
	b.sees("suspended", "its writes are refused")
	n.cli(0, "tenant", "token", "revoke", "team-a", strings.Split(token, ".")[1])
	b.sees("refused", "revoked")
}

func TestTheOperatorsConsoleNamesTheTenantsPort(t *testing.T) {
	t.Parallel()
	n := slottedBed(t, 1, 1, fewSlots)
	n.cli(0, "tenant", "create", "a")
	b := browse(t, "https://"+n.nodes[0].cfg.HTTP+"/graph?g0.expr=6*7&tenant=a")
	b.write("token", n.newTenantToken("a")+"\r")
	_, port, _ := net.SplitHostPort(n.nodes[0].cfg.Write)
	b.sees("refused", "use the write port, "+port)
	b.do(chromedp.Reload())
	b.write("token", strings.TrimSpace(n.cli(0, "token", "create", "--role", "viewer"))+"\r")
	b.sees("results", "42")
	require.Equal(t, "#/query?tenant=a&expr=6*7&show=table", evaluate[string](b, `location.hash`))
}
