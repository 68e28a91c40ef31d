//go:build integration

package e2e

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/console"
	"github.com/muster-metrics/muster/api/console/consoletest"
)

// serveFakeConsole serves the web console for a fake cluster. While the `frozen` flag is set, API
// requests hang.
func serveFakeConsole(t *testing.T, c consoletest.Cluster, frozen *atomic.Bool) string {
	t.Helper()
	mux := http.NewServeMux()
	api := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if frozen != nil && frozen.Load() {
			<-r.Context().Done()
			return
		}
		c.Handler().ServeHTTP(w, r)
	})
	mux.Handle("/api/", api)
	mux.Handle("/console/session", api)
	mux.Handle("/", console.Handler())
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	return s.URL
}

// A node that hangs returns no error, so the web console must notice that the last status it
// received is stale.
func TestTheConsoleDoesNotCallAFrozenNodeWell(t *testing.T) {
	t.Parallel()
	var frozen atomic.Bool
	b := browse(t, serveFakeConsole(t, consoletest.Cluster{Nodes: 3, Tenants: 2, Slots: 64}, &frozen)+"/#once=made-up")
	b.sees("verdict", "The cluster is healthy")
	frozen.Store(true)
	b.sees("verdict", "n1 is not responding")
	require.NotContains(t, b.texts("verdict"), "The cluster is healthy")
	frozen.Store(false)
	b.sees("verdict", "The cluster is healthy")
}

// TestTabsOfMusterConsole opens the one-time console URL, then checks that the session behaves
// correctly across page loads and browser tabs.
func TestTabsOfMusterConsole(t *testing.T) {
	t.Parallel()
	n := newBed(t, 1, 1)
	b := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	b.sees("who", "admin")
	expression := func(want string) {
		t.Helper()
		b.until("the query is "+want, func() bool { return strings.TrimSpace(b.texts("expression")) == want })
	}
	b.goTo("query?expr=vector(1)&show=table")
	expression("vector(1)")
	b.write("expression", "1+")
	b.click("run")
	b.until("the address has the query", func() bool { return strings.Contains(evaluate[string](b, `location.hash`), "%2B") })
	b.do(chromedp.Reload())
	b.sees("answer", "1 result")
	b.do(chromedp.NavigateBack())
	expression("vector(1)")
	b.sees("answer", "complete")

	second := b.tab("/#/nodes") // open a second tab, as a bookmark or a middle-click on a link would
	second.sees("node-n1", "ready")
	second.click("sign-out")
	b.until("the first tab has signed out, too", func() bool { return strings.Contains(evaluate[string](b, `document.body.innerText`), "signed out") })
}

// A time range without samples must interrupt the line in the console's graph.
func TestGraphsBreakWhereThereIsNoData(t *testing.T) {
	t.Parallel()
	b := browse(t, serveFakeConsole(t, consoletest.Cluster{Nodes: 3, Tenants: 2, Slots: 64}, nil)+"/#once=made-up")
	b.sees("cluster", "made-up")
	b.goTo("query?expr=gap")
	tip := func(at string) string {
		t.Helper()
		text := ""
		b.until("the graph says what it shows at "+at, func() bool {
			text = evaluate[string](b, `(() => {
				const graph = document.querySelector('main .graph .u-over'), at = graph?.getBoundingClientRect()
				for (const kind of ['mouseenter', 'mousemove']) {
					graph?.dispatchEvent(new MouseEvent(kind, { clientX: at.left + at.width * `+at+`, clientY: at.top + 9, bubbles: true }))
				}
				return document.querySelector('main .tip')?.innerText || ''
			})()`)
			return text != ""
		})
		return text
	}
	require.Contains(t, tip("0.2"), "/shop/0")
	b.until("there is nothing to show in the gap", func() bool { return !strings.Contains(tip("0.5"), "/shop/0") })
}

// TestPeopleChangeLimitsAndRepeatQueriesInTheConsole sets a tenant's limits on its page, and runs a
// query at a past time.
func TestPeopleChangeLimitsAndRepeatQueriesInTheConsole(t *testing.T) {
	t.Parallel()
	n := newBed(t, 1, 1)
	n.cli(0, "tenant", "create", "team-a")
	b := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	b.sees("who", "admin")
	b.goTo("tenants/team-a")
	b.sees("limits", "no limit")
	b.sees("limits", "2,000 default")
	b.click("change-limits")
	b.write("active_series", "1e") // the browser reports this invalid number as "", which must not be taken to mean the default limit
	b.click("next")
	b.until("the wrong number is shown", func() bool {
		return evaluate[string](b, `document.activeElement.dataset.test || ''`) == "active_series"
	})
	b.write("active_series", "\b\b")
	b.write("samples_per_second", "5000")
	b.write("rules", "70")
	b.click("next")
	b.confirm()
	b.sees("limits", "5,000")
	require.Contains(t, n.cli(0, "tenant", "show", "team-a"), `"samples_per_second": 5000`)
	require.Contains(t, n.cli(0, "tenant", "show", "team-a"), `"rules": 70`)

	b.goTo("query?expr=time()&show=table&end=1790000000")
	b.sees("answer", "1790000000")
	require.EqualValues(t, 1790000000, evaluate[int64](b, `Date.parse(document.querySelector('[data-test=at]').value) / 1000`))
	b.goTo("query")
	b.until("the query is in the history", func() bool {
		return evaluate[bool](b, `[...document.querySelectorAll('[data-test=history] option')].some((o) => o.value === 'time()')`)
	})
}

// The result table has a column for each label that differs between series. It can be sorted by any
// column and copied in full.
func TestResultsAreSortedAndCopied(t *testing.T) {
	t.Parallel()
	b := browse(t, serveFakeConsole(t, consoletest.Cluster{Nodes: 3, Tenants: 2, Slots: 64}, nil)+"/#once=made-up")
	b.sees("cluster", "made-up")
	b.goTo("query?show=table&expr=up")
	b.sees("results", "10.0.0.11:9100")
	first := func() string {
		return evaluate[string](b, `document.querySelector('[data-test=results] tbody td').innerText`)
	}
	b.do(clickOn(chromedp.CSS("[data-test=results] th button")), clickOn(chromedp.CSS("[data-test=results] th button")))
	b.until("the last one is first", func() bool { return first() == "10.0.0.11:9100" })
	b.click("copy")
	rows := strings.Split(strings.TrimSpace(b.pastes()), "\n")
	require.Len(t, rows, 13, "a heading and all results")
	require.Equal(t, "instance\tvalue", rows[0])
	require.Equal(t, "10.0.0.11:9100\t1", rows[1])
}
