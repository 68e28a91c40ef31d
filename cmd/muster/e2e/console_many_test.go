//go:build integration

package e2e

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/console"
	"github.com/muster-metrics/muster/api/console/consoletest"
)

// TestConsoleShowsAThousandNodes opens every view of a large cluster at phone and desktop screen
// sizes. The cluster's names, errors and label values contain HTML markup that must be escaped.
func TestConsoleShowsAThousandNodes(t *testing.T) {
	t.Parallel()
	large := consoletest.Cluster{Nodes: 1000, Tenants: 100_000, Slots: 16_384, Silent: 3, Moving: true, Lacking: 30}
	mux := http.NewServeMux()
	mux.Handle("/api/", large.Handler())
	mux.Handle("/console/session", large.Handler())
	mux.Handle("/", console.Handler())
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	b := browse(t, s.URL+"/#once=made-up")

	for _, width := range []int64{360, 1280, 2560} {
		b.do(chromedp.EmulateViewport(width, 800))
		for _, view := range []string{
			"", "nodes", "slots", "moves", "blocks", "events", "tenants", "tenants/team-2", "cardinality", "senders", "query?expr=up", "queries",
		} {
			b.goTo(view)
			b.until("the view "+view+" is complete", func() bool {
				return evaluate[bool](b, `Boolean(document.querySelector('main .card')) && !document.querySelector('main .wait')`)
			})
			require.LessOrEqual(t, evaluate[int64](b, `document.documentElement.scrollWidth`), width, "width of the view %q", view)
			require.NotEqual(t, "owned", evaluate[string](b, `document.title`), view)
			require.Zero(t, evaluate[int](b, `document.querySelectorAll('main img, main script').length`), view)
		}
	}

	b.goTo("moves")
	b.sees("repairs", "copying")
	b.sees("repairs", "37% done, about 20")

	b.goTo("tenants/team-2")
	b.until("a graph shows its values under the mouse", func() bool {
		return evaluate[bool](b, `(() => {
			const graph = document.querySelector('main .graph .u-over'), at = graph?.getBoundingClientRect()
			for (const kind of ['mouseenter', 'mousemove']) {
				graph?.dispatchEvent(new MouseEvent(kind, { clientX: at.left + at.width / 2, clientY: at.top + 9, bubbles: true }))
			}
			return Boolean(document.querySelector('main .tip'))
		})()`)
	})

	b.goTo("nodes")
	b.write("search", "n777")
	b.until("one node is left", func() bool { return evaluate[int](b, `document.querySelectorAll('main tbody tr').length`) == 1 })
	b.sees("node-n777", "ready")
	b.goTo("tenants")
	b.write("search", "team-99999")
	b.until("one tenant is left", func() bool { return strings.Contains(b.texts("tenant-team-99999"), "team-99999") })
}
