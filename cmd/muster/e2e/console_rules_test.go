//go:build integration

package e2e

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/console"
	"github.com/muster-metrics/muster/api/console/consoletest"
)

func TestConsoleShowsRulesAndAlerts(t *testing.T) {
	t.Parallel()
	cluster := consoletest.Cluster{Nodes: 3, Tenants: 5000, Slots: 256}
	mux := http.NewServeMux()
	mux.Handle("/api/", cluster.Handler())
	mux.Handle("/console/session", cluster.Handler())
	mux.Handle("/", console.Handler())
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	b := browse(t, s.URL+"/#once=made-up")
	b.sees("health", "healthy")

	b.goTo("rules")
	b.sees("rule-groups", "the first 100 of 5,000")
	require.Regexp(t, `(?s)failing.*3,000 firing.*disks-2.*late.*backlogs.*disks-0`, b.texts("rule-group"), "problems come first")
	b.click("open-group")
	b.sees("rule", "and 2,950 more")
	for _, want := range []string{"summary: " + consoletest.Hostile, `path="<img src=x`, "value NaN", "value +Inf", "value 0.9999996"} {
		require.Contains(t, b.texts("alert"), want)
	}
	require.Zero(t, evaluate[int](b, `document.querySelectorAll('main img').length`))
	for _, width := range []int64{360, 1280} {
		b.do(chromedp.EmulateViewport(width, 800))
		require.LessOrEqual(t, evaluate[int64](b, `document.documentElement.scrollWidth`), width)
	}
	require.Equal(t, "#/query?tenant=team-1&expr=job%3Aup%3Asum", evaluate[string](b, `document.querySelector('[data-test=rule-graph]').hash`))

	b.write("search", "disks-4999")
	b.sees("rule-group", "team-4999")
	b.goTo("rules?show=problems")
	require.NotContains(t, b.sees("rule-group", "backlogs"), "disks-0")
	b.goTo("rules?tenant=new")
	b.sees("rule-groups", "muster rules apply --tenant new")
}
