//go:build integration

package e2e

import (
	"fmt"
	"net/url"
	"strconv"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	device "github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// TestTheQueryPageAppliesOrRefusesInput types, clicks and drags on the query page of a real node.
func TestTheQueryPageAppliesOrRefusesInput(t *testing.T) {
	t.Parallel()
	n := newBed(t, 1, 1)
	at := time.Now().Add(-time.Hour).Truncate(30 * time.Minute).Add(10 * time.Minute) // between two steps of a week's graph
	n.write(0, "a",
		sample{labels.FromStrings("__name__", "up"), at.UnixMilli(), 11},
		sample{labels.FromStrings("__name__", "requests_total"), at.UnixMilli(), 22})
	n.query(0, "-t", "a", "up")
	b := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	b.sees("who", "admin")
	_, err := chromedp.Call(b.window, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: "Asia/Tokyo"})
	require.NoError(t, err)

	end := at.Unix() + 60
	for _, c := range []struct {
		name string
		run  func(b *browser, end int64)
	}{
		{"from and to", eachTimeFieldMovesOneEnd},
		{"typed dates", typedDatesAreAppliedOrRefused},
		{"young metric", graphsReachTheirEnd},
		{"metrics button", aChosenMetricFitsTheQuery},
		{"drag", fingersAndMiceZoom},
		{"table", tablesShowDates},
		{"typo", theNearestMetricIsSuggested},
		{"range vector", rangeVectorsLeadToTheTable},
		{"tab", tabAcceptsACompletion},
	} {
		parent := b.t
		t.Run(c.name, func(t *testing.T) {
			b.t = t
			defer func() { b.t = parent }()
			b.goTo("query")
			b.do(chromedp.Reload())
			b.sees("panel", "Enter a query")
			c.run(b, end)
		})
	}
}

// newYear is 2021-01-05 14:00:00 in Tokyo, in Unix seconds.
const newYear = 1609822800

// typesTime types into a time field from its first part. The parts are month, day, year, hour, minute, second and AM or PM.
func (b *browser) typesTime(name, keys string) {
	b.t.Helper()
	evaluate[bool](b, `document.activeElement.blur(), true`)
	b.do(chromedp.Focus(named(name)), chromedp.KeyEvent(keys))
}

func (b *browser) hasPeriod(from, to int64) {
	b.t.Helper()
	b.until(fmt.Sprintf("the period is from %d to %d", from, to), func() bool {
		return b.parameter("range") == strconv.FormatInt(to-from, 10) && b.parameter("end") == strconv.FormatInt(to, 10)
	})
}

func eachTimeFieldMovesOneEnd(b *browser, _ int64) {
	b.goTo(fmt.Sprintf("query?expr=time()&range=86400&end=%d", newYear))
	b.sees("last-value", strconv.Itoa(newYear))
	pick := func(name, value string) { // as the browser's date picker does
		evaluate[bool](b, fmt.Sprintf(`(async () => {
			const field = document.querySelector('[data-test=%s]')
			field.value = %q
			for (const kind of ['input', 'change']) field.dispatchEvent(new Event(kind, { bubbles: true }))
			return true
		})()`, name, value))
	}
	pick("from", "2021-01-05T09:00")
	b.hasPeriod(newYear-5*3600, newYear)
	pick("to", "2021-01-05T11:00")
	b.hasPeriod(newYear-5*3600, newYear-3*3600)
}

func typedDatesAreAppliedOrRefused(b *browser, _ int64) {
	const day = 86400
	b.goTo(fmt.Sprintf("query?expr=time()&range=3600&end=%d", newYear))
	b.sees("last-value", strconv.Itoa(newYear))
	entries := evaluate[int](b, `history.length`)
	b.typesTime("from", "12202020\r")
	b.hasPeriod(newYear-16*day-3600, newYear)
	require.LessOrEqual(b.t, evaluate[int](b, `history.length`), entries+1, "half-typed dates are not queried")

	b.typesTime("from", "01072021\r")
	b.sees("time-refused", "must be before")
	b.screenshot("query-time-refused")
	b.hasPeriod(newYear-16*day-3600, newYear)
	b.typesTime("to", "0108")
	b.do(chromedp.Focus(named("step"))) // leaving the field applies both times
	b.hasPeriod(newYear+2*day-3600, newYear+3*day)
	require.Empty(b.t, b.texts("time-refused"))

	for _, keys := range []string{"0231\r", "\b\r"} {
		b.typesTime("to", keys)
		b.sees("time-refused", `"to" is not a valid time`)
		b.do(clickOn(chromedp.CSS("[aria-label=period] button")))
		b.until("a period replaces the refused time", func() bool { return b.texts("time-refused") == "" })
	}
}

func graphsReachTheirEnd(b *browser, end int64) {
	for expr, want := range map[string]int64{"up": 11, "time()": end, "last_over_time(up[5m] @ end())": 11} {
		for _, days := range []int{7, 365} {
			b.goTo("query")
			b.sees("panel", "Enter a query")
			b.goTo(fmt.Sprintf("query?tenant=a&expr=%s&range=%d&end=%d", url.QueryEscape(expr), days*86400, end))
			b.sees("answer", "complete")
			require.Equal(b.t, strconv.FormatInt(want, 10), b.texts("last-value"), "%s over %d days", expr, days)
		}
	}
	b.goTo(fmt.Sprintf("query?tenant=a&expr=up&range=604800&end=%d", end))
	b.pointsAt(0.99, 0.5, "up11")
	b.screenshot("query-young")
	b.goTo(fmt.Sprintf("query?tenant=a&expr=up&range=604800&end=%d", end+600))
	b.sees("answer", "between two steps")
}

func aChosenMetricFitsTheQuery(b *browser, end int64) {
	b.goTo(fmt.Sprintf("query?tenant=a&end=%d", end))
	choose := func(position int, want string) {
		b.click("list-metrics")
		b.sees("metric", "requests_total\nup")
		b.do(clickOn(chromedp.CSS(fmt.Sprintf(".metrics li:nth-child(%d) button", position))))
		b.until("the list has closed", func() bool { return b.texts("metrics") == "" })
		require.Equal(b.t, want, b.texts("expression"))
	}
	choose(2, "up")
	b.click("run")
	b.sees("last-value", "11")
	choose(1, "requests_total")
	b.click("run")
	b.sees("last-value", "22")
	for keys, want := range map[string]string{
		"sum(":                    "sum(up)",
		"sum(old)":                "up",
		"sum(old)" + kb.ArrowLeft: "sum(up)",
		"old / ":                  "old / up",
		`{"a.b"}`:                 "up",
	} {
		b.do(chromedp.Focus(named("expression")), chromedp.KeyEvent("a", chromedp.KeyModifiers(kb.ModifierCtrl)), chromedp.KeyEvent("\b"+keys))
		choose(2, want)
	}
}

func fingersAndMiceZoom(b *browser, _ int64) {
	touch := func(kind device.DispatchTouchEventType, points ...*device.TouchPoint) {
		_, err := chromedp.Call(b.window, device.DispatchTouchEvent, device.DispatchTouchEventParams{Type: kind, TouchPoints: append([]*device.TouchPoint{}, points...)})
		require.NoError(b.t, err)
	}
	open := func() (left, right, y float64) {
		b.goTo(fmt.Sprintf("query?expr=time()&range=3600&end=%d", newYear))
		b.sees("last-value", strconv.Itoa(newYear))
		b.do(chromedp.WaitVisible(chromedp.CSS(".u-over")))
		box := evaluate[map[string]float64](b, `document.querySelector('.u-over').getBoundingClientRect().toJSON()`)
		return box["left"] + box["width"]/4, box["left"] + box["width"]/2, box["top"] + 50
	}
	zoomed := func() {
		b.until("the graph has zoomed", func() bool { return b.parameter("range") != "3600" })
		end, err := strconv.Atoi(b.parameter("end"))
		require.NoError(b.t, err)
		require.InDelta(b.t, newYear-1800, end, 20)
		require.InDelta(b.t, 900, evaluate[int](b, b.parameter("range")), 20)
		b.sees("last-value", strconv.Itoa(end))
	}
	left, right, y := open()
	touch(device.DispatchTouchEventTypeTouchStart, &device.TouchPoint{X: left, Y: y})
	touch(device.DispatchTouchEventTypeTouchEnd)
	b.sees("tip", "value")
	require.Equal(b.t, "3600", b.parameter("range"), "a tap does not zoom")
	touch(device.DispatchTouchEventTypeTouchStart, &device.TouchPoint{X: right, Y: y})
	touch(device.DispatchTouchEventTypeTouchMove, &device.TouchPoint{X: right - 40, Y: y})
	touch(device.DispatchTouchEventTypeTouchMove, &device.TouchPoint{X: left, Y: y})
	b.screenshot("query-drag")
	touch(device.DispatchTouchEventTypeTouchEnd)
	zoomed()

	left, right, y = open()
	b.do(chromedp.MouseEvent("mousePressed", left, y, chromedp.ButtonLeft), chromedp.MouseEvent("mouseMoved", right, y, chromedp.ButtonLeft),
		chromedp.MouseEvent("mouseReleased", right, y, chromedp.ButtonLeft))
	zoomed()
}

func tablesShowDates(b *browser, _ int64) {
	b.goTo(fmt.Sprintf("query?show=table&expr=vector(1)[2d:12h]&end=%d", newYear))
	require.Contains(b.t, b.sees("results", "1 at"), "1 at 2021-01-04 21:00:00\n1 at 2021-01-05 09:00:00")
	b.screenshot("query-dates")
}

func theNearestMetricIsSuggested(b *browser, end int64) {
	for expr, want := range map[string]string{
		"upp":                           "up",
		"UP":                            "up",
		`sum(requests{requests=""})`:    `sum(requests_total{requests=""})`,
		"up * reqeusts_total offset 1s": "up * requests_total offset 1s",
	} {
		b.goTo(fmt.Sprintf("query?tenant=a&end=%d&expr=%s", end, url.QueryEscape(expr)))
		b.sees("answer", "Did you mean")
		b.screenshot("query-typo")
		b.click("nearest")
		b.sees("answer", "1 result")
		require.Equal(b.t, want, b.parameter("expr"))
	}
}

func rangeVectorsLeadToTheTable(b *browser, end int64) {
	for expr, want := range map[string]string{"up[5m]": "11 at", `"text"`: "text"} {
		b.goTo(fmt.Sprintf("query?tenant=a&end=%d&expr=%s", end, url.QueryEscape(expr)))
		b.sees("panel", "cannot be drawn as a graph")
		b.screenshot("query-range-vector")
		b.click("show-table")
		b.sees("results", want)
	}
}

func tabAcceptsACompletion(b *browser, _ int64) {
	b.goTo("query?tenant=a")
	b.write("expression", "requests_t")
	b.until("Tab has completed the name", func() bool { // the editor ignores keys just after the list opens
		return evaluate[bool](b, `(() => {
			const editor = document.querySelector('[data-test=expression]')
			editor.dispatchEvent(new KeyboardEvent('keydown', { key: 'Tab', bubbles: true, cancelable: true }))
			return editor.innerText === 'requests_total'
		})()`)
	})
	b.do(chromedp.KeyEvent(kb.Tab))
	require.Equal(b.t, "run", evaluate[string](b, `document.activeElement.dataset.test`), "without a list, Tab leaves the editor")
}
