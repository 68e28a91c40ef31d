//go:build integration

package e2e

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// graphEnd is the end of the graphs that need no samples, in Unix seconds: 2026-09-21 14:00:00 UTC.
const graphEnd = 1789999200

// TestTheGraph points at lines, stacks them and moves through time.
func TestTheGraph(t *testing.T) {
	t.Parallel()
	n := newBed(t, 1, 1)
	at := time.Now().Truncate(time.Minute)
	var samples []sample
	for i := range 100 {
		samples = append(samples, sample{labels.FromStrings("__name__", "free", "instance", fmt.Sprintf("vm%02d", i)), at.UnixMilli(), float64(i + 1)})
	}
	n.write(0, "a", samples...)
	n.query(0, "-t", "a", "free")
	b := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	b.sees("who", "admin")

	hundred := fmt.Sprintf("query?tenant=a&range=120&end=%d&expr=", at.Unix()+120)
	b.goTo(hundred + "free")
	for _, value := range []int{1, 28, 29, 100} { // the axis goes from 0 to 100
		b.pointsAt(0.5, float64(value)/100, fmt.Sprintf(`instance="vm%02d"}%d`, value-1, value))
		require.Empty(t, b.texts("other"))
	}
	b.goTo(hundred + "free*0")
	b.pointsAt(0.5, 0, `vm00"}0`)
	b.sees("tip", "and 90 more at this point")
	b.pointsAt(0.5, 0.5, "")

	linesStack(b)
	graphMovesInTime(b)
}

// pointsAt points at fractions of the plot's width and height, from its lower left corner, until
// the highlighted line's name and value end with the text. With "", no line may be highlighted.
func (b *browser) pointsAt(x, y float64, want string) {
	b.t.Helper()
	b.until(fmt.Sprintf("the line at %v, %v is %q", x, y, want), func() bool {
		got := evaluate[string](b, fmt.Sprintf(`(async () => {
			const graph = document.querySelector('.u-over'), at = graph?.getBoundingClientRect()
			graph?.dispatchEvent(new MouseEvent('mousemove', { clientX: Math.round(at.left + at.width * %v), clientY: Math.round(at.bottom - at.height * %v), bubbles: true }))
			await new Promise((rendered) => setTimeout(rendered))
			if (!document.querySelector('.tip')) return 'no tooltip'
			return document.querySelector('[data-test=highlight] .line') ? document.querySelector('[data-test=pointed]').textContent : ''
		})()`, x, y))
		return got == want || (want != "" && strings.HasSuffix(got, want))
	})
}

// linesStack draws lines with a gap, NaN and negative values. Their stack reaches from -4 to 8.
func linesStack(b *browser) {
	var terms []string
	for i, expr := range []string{
		fmt.Sprintf("vector(2) and vector(time()) < %d", graphEnd-1200),
		fmt.Sprintf("vector(2) / (vector(time()) < bool %[1]d) * (vector(time()) < bool %[1]d)", graphEnd-600), // then NaN
		"vector(-1)", "vector(4)", "vector(-3)",
	} {
		terms = append(terms, fmt.Sprintf(`label_replace(%s, "i", "%d", "", "")`, expr, i))
	}
	b.goTo(fmt.Sprintf("query?tenant=a&end=%d&expr=%s", graphEnd, url.QueryEscape(strings.Join(terms, " or "))))
	b.pointsAt(0.5, 1, `{i="3"}4`)
	b.do(clickOn(chromedp.CSS(`[aria-label="graph type"] [aria-pressed=false]`)))
	height := func(value float64) float64 { return (value + 4) / 12 }
	b.pointsAt(0.5, height(3), `{i="1"}2`)
	require.Equal(b.t, "1", b.parameter("stacked"))
	b.do(chromedp.Reload())
	b.pointsAt(0.5, height(0.3), `{i="0"}2`)
	b.pointsAt(0.5, height(4.3), `{i="3"}4`)
	b.pointsAt(0.5, height(-0.5), `{i="2"}-1`)
	b.pointsAt(0.5, height(-1.3), `{i="4"}-3`)
	b.pointsAt(0.75, height(1), `{i="1"}2`)
	b.pointsAt(0.9, height(1), `{i="3"}4`)
	b.sees("other", "NaN")
	b.pointsAt(0.9, height(7), "")

	b.do(clickOn(chromedp.CSS(".legend .holder:nth-child(4)")))
	b.pointsAt(0.5, 0.1, `{i="3"}4`) // hidden lines add nothing to the stack
}

func graphMovesInTime(b *browser) {
	b.goTo(fmt.Sprintf("query?tenant=a&expr=time()&range=600&end=%d", graphEnd))
	b.sees("last-value", strconv.Itoa(graphEnd))
	for _, step := range []struct {
		button string
		end    int
	}{{"earlier", graphEnd - 300}, {"earlier", graphEnd - 600}, {"later", graphEnd - 300}} {
		b.click(step.button)
		b.sees("last-value", strconv.Itoa(step.end))
		require.Equal(b.t, strconv.Itoa(step.end), b.parameter("end"))
	}
	b.goTo(fmt.Sprintf("query?tenant=a&expr=7&range=86400&end=%d", time.Now().Unix()-3600))
	b.until("the next query is shown", func() bool { return b.texts("last-value") == "7" })
	b.click("later")
	b.sees("refresh", "no refresh")
	require.Empty(b.t, b.parameter("end"), "the graph does not move into the future")
	require.True(b.t, evaluate[bool](b, `document.querySelector('[data-test=later]').disabled`))
}

// parameter returns a parameter of the current view's URL.
func (b *browser) parameter(name string) string {
	b.t.Helper()
	return evaluate[string](b, fmt.Sprintf(`new URLSearchParams(location.hash.split('?')[1]).get(%q) || ''`, name))
}

func TestTheConsoleKeepsTheFieldsOfANewerServer(t *testing.T) {
	t.Parallel()
	n := newBed(t, 1, 1)
	n.cli(0, "tenant", "create", "team-a")
	b := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	b.sees("who", "admin")
	evaluate[bool](b, `window.realFetch = fetch, window.fetch = async (url, options) => {
		if (options.method === 'PUT') window.sent = options.body
		const response = await realFetch(url, options)
		if (options.method !== 'GET' || !url.pathname.endsWith('/tenants/team-a')) return response
		return Response.json({ ...await response.json(), later: { x: 1 }, limits: { later: 4321 } })
	}, true`)
	b.goTo("tenants/team-a")
	b.sees("limits", "4,321")
	b.click("change-limits")
	b.write("rules", "70")
	b.click("next")
	b.until("the change was tried", func() bool { return evaluate[bool](b, `Boolean(window.sent)`) })
	require.JSONEq(t, `{"id":"team-a","state":"active","later":{"x":1},"limits":{"later":4321,"rules":70}}`, evaluate[string](b, `sent`))
}
