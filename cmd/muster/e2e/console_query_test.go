//go:build integration

package e2e

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/console/consoletest"
)

// TestTheQueryPage operates the console's query page against a real node.
func TestTheQueryPage(t *testing.T) {
	t.Parallel()
	n := newBed(t, 1, 1)
	at := time.Now().Add(-time.Minute).UnixMilli()
	n.write(0, "a",
		sample{labels.FromStrings("__name__", "requests_total", "path", consoletest.Hostile), at, 7},
		sample{labels.FromStrings("__name__", "latency"), at, 0.25})
	n.describes(0, "a", prompb.MetricMetadata{MetricFamilyName: "requests", Type: prompb.MetricMetadata_COUNTER, Help: "Served " + consoletest.Hostile})
	raw, err := (&prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{
		Labels: []prompb.Label{{Name: "__name__", Value: "latency"}},
		Histograms: []prompb.Histogram{{
			Timestamp: at + 1000, Count: &prompb.Histogram_CountInt{CountInt: 12345}, Sum: 20000.5,
			PositiveSpans: []prompb.BucketSpan{{Offset: 1, Length: 1}}, PositiveDeltas: []int64{12345},
		}},
	}}}).Marshal()
	require.NoError(t, err)
	status, text := n.post(0, "a", snappy.Encode(nil, raw))
	require.Equal(t, 2, status/100, text)
	n.query(0, "-t", "a", "requests_total")

	b := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	b.sees("who", "admin")
	axesFitTheirValues(b)
	valuesKeepTheirDigits(b)
	onlyGraphsRoundValues(b)
	refreshSurvivesFailures(b)
	refreshSurvivesAHangingRequest(b)
	editorAddsLinesAndCompletes(b, "query?tenant=a&show=table")
	queriesAreKeptInTheURL(b)
	written := fmt.Sprintf("query?tenant=a&end=%d", at/1000+60) // keeps the samples within the lookback
	metricsAreListedWithHelp(b, written)

	b.goTo(written + "&expr=latency")
	b.seesInTooltip("count 12345, sum 20001")
	b.goTo("query?tenant=a&show=table&expr=latency[1h]")
	require.Regexp(t, `0\.25 at \S+ \S+\ncount 12345, sum 20000\.5, \(1, 2\]: 12345 at `, b.sees("results", "count"))

	b.goTo("query?tenant=a&expr=missing")
	b.sees("answer", "0 results")
	b.goTo("query?tenant=typo&expr=missing")
	b.sees("panel", `tenant "typo" does not exist`)
	require.Empty(t, b.texts("answer"))
}

// seesInTooltip points at the last step of the first graph until the tooltip contains the text.
func (b *browser) seesInTooltip(want string) {
	b.t.Helper()
	b.until("the tooltip shows "+want, func() bool {
		return strings.Contains(evaluate[string](b, `(() => {
			const graph = document.querySelector('.u-over'), at = graph?.getBoundingClientRect()
			for (const kind of ['mouseenter', 'mousemove']) {
				graph?.dispatchEvent(new MouseEvent(kind, { clientX: at.right - 1, clientY: at.top + 9, bubbles: true }))
			}
			return document.querySelector('.tip')?.textContent || ''
		})()`), want)
	})
}

func axesFitTheirValues(b *browser) {
	for values, want := range map[string]string{
		"0.9955, 0.9995":            "0.995 0.996 0.997 0.998 0.999 1",
		"1.1e-9, 4.5e-9":            "1e-9 2e-9 3e-9 4e-9 5e-9",
		"1e18, 1.000004e18":         "1E 1.000001E 1.000002E 1.000003E 1.000004E",
		"-2, NaN, 2, Infinity":      "-2 -1 0 1 2",
		"100, null, 100":            "99 99.5 100 100.5 101",
		"NaN, Infinity, -Infinity,": "0 0.2 0.4 0.6 0.8 1",
	} {
		got := evaluate[string](b, fmt.Sprintf(`import('/console/axis.js').then((m) => m.axisOf([%s]).labels.join(' '))`, values))
		require.Equal(b.t, want, got, values)
	}
}

func valuesKeepTheirDigits(b *browser) {
	values := []string{"1e-9", "0.0014", "0.9999996", "1000000001", "1e+18", "NaN", "+Inf", "-Inf"}
	var terms []string
	for i, value := range values {
		terms = append(terms, fmt.Sprintf(`label_replace(vector(%s), "i", "%d", "", "")`, value, i))
	}
	b.goTo("query?tenant=a&expr=" + url.QueryEscape(strings.Join(terms, " or ")))
	b.sees("last-value", strings.Join(values, "\n"))
	for i, value := range values {
		b.seesInTooltip(fmt.Sprintf(`{i="%d"}%s`, i, value))
	}
}

func onlyGraphsRoundValues(b *browser) {
	for arguments, want := range map[string]string{
		"2 / 3":            "0.6667",
		"-1234567.891":     "-1234568",
		"0.1 + 0.2, 4e-17": "0.3",
		"99.99951":         "99.9995",
		"0.51234567, 0.01": "0.51235",
		"2e20 / 3":         "6.667e+19",
		"Number.MAX_VALUE": "1.7976931348623157e+308",
	} {
		got := evaluate[string](b, fmt.Sprintf(`import('/console/format.js').then((m) => m.rounded(%s))`, arguments))
		require.Equal(b.t, want, got, arguments)
	}
	b.goTo("query?tenant=a&expr=2/3")
	b.until("the legend is rounded", func() bool { return b.texts("last-value") == "0.6667" })
	b.seesInTooltip("value0.6667")
	b.goTo("query?tenant=a&expr=2/3&show=table")
	b.sees("results", "0.6666666666666666")
}

func TestTheFirstScreenHasTheGraph(t *testing.T) {
	t.Parallel()
	n := newBed(t, 1, 1)
	n.write(0, "", batch("requests_total", 5, time.Now().UnixMilli())...)
	n.query(0, "-t", "default-tenant", "requests_total")
	expr := url.QueryEscape(`sum by (instance, job) (requests_total{job!="another"})`)
	for _, address := range []string{openConsole(t, n.nodes[0].cfg.DataDir), "http://" + n.nodes[0].cfg.Write} {
		b := browse(t, address)
		b.until("the console has started", func() bool { return evaluate[bool](b, "Boolean(document.querySelector('main .card'))") })
		b.goTo("query?end=" + fmt.Sprint(time.Now().Unix()+60) + "&expr=" + expr)
		b.sees("answer", "complete")
		edge := func(name string) float64 {
			return evaluate[float64](b, `document.querySelector('.graph').getBoundingClientRect().`+name+` + scrollY`)
		}
		b.do(chromedp.EmulateViewport(1366, 768))
		b.screenshot("query-laptop")
		require.Less(t, edge("bottom"), 680.0, "a browser's toolbars take the rest")
		b.do(chromedp.EmulateViewport(375, 667))
		b.until("the graph fits the width", func() bool { return evaluate[bool](b, `document.documentElement.scrollWidth <= 375`) })
		b.screenshot("query-phone")
		require.Less(t, edge("top"), 540.0)
		b.click("options")
		b.write("step", "30s\r")
		b.until("the step is set", func() bool { return b.parameter("step") == "30s" })
	}
}

func refreshSurvivesFailures(b *browser) {
	b.goTo("query?tenant=a&expr=vector(42)&refresh=1")
	b.sees("last-value", "42")
	b.write("expression", "unfinished ") // a refresh must not run this draft
	evaluate[bool](b, `window.realFetch = fetch, window.fetch = () => Promise.reject(new TypeError('no connection')), true`)
	b.sees("answer", "out of date")
	b.sees("panel", "this node is not responding")
	b.seesInTooltip("value42")
	evaluate[bool](b, `window.fetch = realFetch, true`)
	b.sees("answer", "complete")
	require.NotContains(b.t, b.texts("panel"), "not responding")
	require.Contains(b.t, b.texts("expression"), "unfinished")
}

// refreshSurvivesAHangingRequest expects a refreshing query. Its requests hang until the page aborts them.
func refreshSurvivesAHangingRequest(b *browser) {
	evaluate[bool](b, `window.fetch = (url, options) => !String(url).includes('/query_range') ? realFetch(url, options) :
		new Promise((_, reject) => options.signal.addEventListener('abort', () => reject(options.signal.reason))), true`)
	b.sees("panel", "still waiting for a response")
	b.sees("answer", "out of date")
	evaluate[bool](b, `window.fetch = realFetch, true`)
	b.sees("answer", "complete")
}

// editorAddsLinesAndCompletes expects an empty query view of a tenant that has the metric requests_total.
func editorAddsLinesAndCompletes(b *browser, view string) {
	b.goTo(view)
	b.sees("panel", "Enter a query")
	expr := func() string {
		return evaluate[string](b, `new URLSearchParams(location.hash.split('?')[1]).get('expr') || ''`)
	}
	b.write("expression", "2 *")
	b.do(chromedp.KeyEvent(kb.Enter, chromedp.KeyModifiers(kb.ModifierShift)), chromedp.KeyEvent("requests_t"))
	// Until the list opens, ArrowDown moves the cursor, which can cancel the completion.
	b.until("the completion is offered", func() bool {
		return evaluate[bool](b, `[...document.querySelectorAll('.cm-completionLabel')].some((e) => e.textContent === 'requests_total')`)
	})
	b.until("the completion is selected", func() bool {
		b.do(chromedp.KeyEvent(kb.ArrowDown))
		return evaluate[bool](b, `document.querySelector('[aria-selected=true] .cm-completionLabel')?.textContent === 'requests_total'`)
	})
	b.do(chromedp.KeyEvent(kb.Enter))
	b.sees("expression", "requests_total")
	require.Empty(b.t, expr(), "neither Shift+Enter nor a completion runs the query")
	b.do(chromedp.KeyEvent(kb.Enter))
	b.until("the query has run", func() bool { return expr() != "" })
	require.Regexp(b.t, `^2 \*\n\s*requests_total\s*$`, expr())
}

func queriesAreKeptInTheURL(b *browser) {
	b.goTo("query?tenant=a&end=1790000000&expr=" + url.QueryEscape("vector(time()) < 1790000000")) // without the point after the last step
	b.sees("last-value", "1789999995")
	b.write("step", "1m30s\r")
	b.sees("last-value", "1789999920")
	b.click("add-query")
	const second = "[data-test=panel] + [data-test=panel] "
	b.do(chromedp.SendKeys(chromedp.CSS(second+"[data-test=expression]"), "2*3\r"))
	b.sees("last-value", "1789999920\n6")
	b.do(clickOn(chromedp.CSS(second + "[data-test=format]")))
	b.sees("expression", "2 * 3")
	b.do(chromedp.Reload())
	b.sees("last-value", "1789999920\n6")
	b.sees("expression", "2 * 3")
	b.click("remove-query")
	b.until("only the second query is left", func() bool { return b.texts("last-value") == "6" })
	require.Equal(b.t, "#/query?tenant=a&end=1790000000&expr=2+*+3&step=1m30s", evaluate[string](b, `location.hash`))

	b.goTo("query?expr=sum(&expr2=77")
	b.sees("panel", "parse error")
	b.sees("last-value", "77")
	b.goTo("query?expr=1&step=5x")
	b.sees("panel", `invalid step "5x"`)
	b.goTo("query?expr=88&end=now&range=1e20")
	b.sees("last-value", "88")
}

func metricsAreListedWithHelp(b *browser, view string) {
	b.goTo(view)
	b.sees("panel", "Enter a query")
	b.click("list-metrics")
	b.sees("metric", "latency\nrequests_total")
	b.write("search", "served")
	b.sees("metrics", "1 metric")
	b.do(chromedp.Reload())
	require.Contains(b.t, b.sees("metrics", "Served "+consoletest.Hostile), "counter")
	require.Equal(b.t, "requests_total", b.texts("metric"))
	b.click("metric")
	b.write("expression", "\r")
	b.sees("answer", `path="<img src=x`)
	b.seesInTooltip(`path="<img src=x`)
	require.Zero(b.t, evaluate[int](b, `document.querySelectorAll('main img[src], main script').length`))
}

func TestAReadOfTheBucketIsNoWarning(t *testing.T) {
	t.Parallel()
	b := browse(t, serveFakeConsole(t, consoletest.Cluster{Nodes: 3, Tenants: 2, Slots: 64}, nil)+"/#once=made-up")
	b.sees("cluster", "made-up")
	b.goTo("query?expr=up&show=table")
	b.sees("info", "also read from the bucket")
	require.Zero(t, evaluate[int](b, `document.querySelectorAll('main .warn').length`))
	b.screenshot("bucket-read")
	b.goTo("query?expr=up")
	b.sees("warning", "cannot be read completely")
}
