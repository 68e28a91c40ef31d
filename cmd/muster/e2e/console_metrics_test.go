//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/console/consoletest"
)

func TestBothConsolesSortMetricsAndDownloadResults(t *testing.T) {
	t.Parallel()
	n := newBed(t, 1, 1)
	at := time.Now().Add(-time.Minute).Truncate(time.Second)
	n.write(0, "", batch("many", 30, at.UnixMilli())...)
	n.write(0, "", sample{labels.FromStrings("__name__", "few", "path", "=cmd;@x \"y\"", "text", consoletest.Hostile, "time", "a", "value", "b", "label_value", "c"), at.UnixMilli(), -7})
	n.query(0, "-t", "default-tenant", "few")
	for _, address := range []string{openConsole(t, n.nodes[0].cfg.DataDir), "http://" + n.nodes[0].cfg.Write} {
		b := browse(t, address)
		b.until("the console has started", func() bool { return evaluate[bool](b, "Boolean(document.querySelector('main .card'))") })
		b.goTo("metrics?tenant=default-tenant")
		require.Regexp(t, "(?s)many.*none.*few", b.sees("metric-costs", "few"))
		require.NotContains(t, b.texts("metric-costs"), "unused since", "less than a day has been tracked")
		evaluate[bool](b, "document.querySelector('th button').click(), true")
		b.until("the metrics are sorted by name", func() bool {
			text := b.texts("metric-costs")
			return strings.Index(text, "few") < strings.Index(text, "many")
		})
		b.screenshot("metrics")

		b.goTo(fmt.Sprintf("query?tenant=default-tenant&expr=few&show=table&end=%d", at.Unix()))
		b.sees("answer", "1 result")
		evaluate[bool](b, "URL.createObjectURL = (blob) => { blob.text().then((text) => { window.downloaded = text }); return '#' }, HTMLAnchorElement.prototype.click = () => {}, true")
		b.click("csv")
		b.until("the file is made", func() bool { return evaluate[bool](b, "Boolean(window.downloaded)") })
		require.Equal(t, n.cli(0, "query", "-t", "default-tenant", "--time", fmt.Sprint(at.Unix()), "-o", "csv", "few"), evaluate[string](b, "window.downloaded"))
	}
}

func TestAPageThatNeedsATenantListsThemOrOpensTheOnlyOne(t *testing.T) {
	t.Parallel()
	n := newBed(t, 1, 1)
	b := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	b.sees("who", "admin")
	b.goTo("metrics")
	b.until("the page says that no tenant exists", func() bool {
		return strings.Contains(evaluate[string](b, "document.querySelector('main').textContent"), "No tenants yet")
	})

	n.write(0, "a", batch("first", 3, time.Now().Add(-time.Minute).UnixMilli())...)
	n.query(0, "-t", "a", "first")
	b.do(chromedp.Reload())
	b.sees("metric-costs", "first")

	n.cli(0, "tenant", "create", "idle")
	b.do(chromedp.Reload())
	require.Regexp(t, `(?s)a.*series.*idle.*0 series`, b.sees("tenant-list", "idle"))
	b.screenshot("tenant-list")
	b.do(clickOn(chromedp.CSS("[data-test=tenant-list] a")))
	b.sees("metric-costs", "first")
	require.Equal(t, "a", b.parameter("tenant"))
}
