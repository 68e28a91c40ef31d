//go:build integration

package e2e

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// TestConsolesWorkUnderPathPrefixes serves both consoles of a node from one origin.
func TestConsolesWorkUnderPathPrefixes(t *testing.T) {
	t.Parallel()
	n := slottedBed(t, 1, 1, fewSlots)
	n.write(0, "team-a", sample{labels.FromStrings("__name__", "requests_total"), time.Now().UnixMilli(), 7777})
	n.cli(0, "rules", "apply", "-t", "team-a", yamlFile(t, `groups:
- {name: first, rules: [{alert: Other, expr: up == 2}, {alert: DiskFull, expr: up == 0}]}
- {name: second, rules: [{record: "job:up:sum", expr: sum(up)}]}`))
	consoles := []struct{ prefix, scheme, host, token string }{
		{"/ops/muster", "https", n.nodes[0].cfg.HTTP, strings.TrimSpace(n.cli(0, "token", "create", "--role", "viewer"))},
		{"/metrics", "http", n.nodes[0].cfg.Write, n.newTenantToken("team-a")},
	}
	n.cli(0, "settings", "set", "tenant_auth=token")
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	t.Cleanup(transport.CloseIdleConnections)
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(_ http.ResponseWriter, r *http.Request) { t.Errorf("%s is outside the prefixes", r.URL) })
	for _, c := range consoles {
		mux.Handle(c.prefix+"/", http.StripPrefix(c.prefix, &httputil.ReverseProxy{Transport: transport, Rewrite: func(r *httputil.ProxyRequest) {
			if sent := r.In.Header.Get("Authorization"); sent != "" && sent != "Bearer "+c.token {
				t.Errorf("%s got the token of the other console", c.prefix)
			}
			r.SetURL(&url.URL{Scheme: c.scheme, Host: c.host})
		}}))
	}
	proxy := httptest.NewServer(mux)
	t.Cleanup(proxy.Close)

	const link = "?g0.expr=last_over_time(requests_total[1h])&g0.tab=1&tenant=team-a"
	b := browse(t, proxy.URL+consoles[0].prefix+"/")
	b.sees("unencrypted", "does not use HTTPS")
	for _, c := range consoles {
		b.prefix = c.prefix
		b.do(chromedp.Navigate(proxy.URL + c.prefix + "/graph" + link))
		b.write("token", c.token)
		if c.scheme == "https" {
			b.click("sign-in")
		} else {
			b.clickAndLoad("sign-in")
		}
		b.sees("results", "7777")
		require.Equal(t, c.prefix+"/", evaluate[string](b, `location.pathname`))
		require.True(t, evaluate[bool](b, `document.fonts.ready.then((all) => [...all].some((f) => f.status === 'loaded'))`))
		editorAddsLinesAndCompletes(b, "query?tenant=team-a")
		rulesAreFoundByName(b)
		graphsReachBackAYear(b)
	}
	b.do(chromedp.Navigate(proxy.URL + b.prefix + "/graph/" + link))
	b.sees("results", "7777")
}

func rulesAreFoundByName(b *browser) {
	b.goTo("rules?match=job:up")
	require.NotContains(b.t, b.sees("rule-group", "contains job:up:sum"), "first")
	b.goTo("rules")
	b.sees("rule-group", "first")
	b.write("search", "diskfull")
	b.sees("rule-groups", "All (1)")
	require.NotContains(b.t, b.sees("rule-group", "contains DiskFull"), "second")
	b.click("open-group")
	require.Regexp(b.t, `^DiskFull`, b.sees("rule", "Other"))
	b.screenshot("prefix-rule-search")
}

func graphsReachBackAYear(b *browser) {
	b.goTo("query?tenant=team-a&expr=" + url.QueryEscape("sum(missing) or vector(4242 + time() % 86400) and vector(time() % 3600) == 0"))
	b.do(clickOn(chromedp.CSS("[aria-label=period] button:last-child")))
	b.sees("last-value", "4242") // the step is a day
	require.Contains(b.t, evaluate[string](b, `location.hash`), "range=31536000")
	b.screenshot("prefix-year")
}
