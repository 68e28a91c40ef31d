//go:build integration

package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func (b *browser) closeDialog() {
	b.do(clickOn(chromedp.CSS("dialog footer button")))
	b.until("the dialog is closed", func() bool { return b.texts("dialog") == "" })
}

// reopensDialog closes the dialog and opens it again before the browser reports the closing. It must then stay open.
func (b *browser) reopensDialog(button string) {
	b.t.Helper()
	const isOpen = `document.querySelector('dialog')?.open === true`
	b.until("the dialog is open", func() bool { return evaluate[bool](b, isOpen) })
	evaluate[bool](b, fmt.Sprintf(`(async () => {
		const former = document.querySelector('dialog')
		const closed = new Promise((resolve) => former.addEventListener('close', resolve))
		former.querySelector('footer button').click()
		await Promise.resolve()
		document.querySelector(%q).click()
		await closed
		return true
	})()`, named(button)))
	require.True(b.t, evaluate[bool](b, isOpen), "the former dialog has closed the new one")
}

func TestTheConsoleReadsALimitLikeTheCLI(t *testing.T) {
	t.Parallel()
	n := slottedBed(t, 1, 1, fewSlots)
	n.cli(0, "tenant", "create", "a", "--active-series", "6")
	n.cli(0, "tenant", "create", "b")
	b := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	b.sees("who", "admin")
	b.goTo("tenants/b")
	b.click("change-limits")
	b.write("active_series", "50k")
	b.write("samples_per_second", "2M")
	b.write("exemplars", "2.5e6")
	b.write("request_bytes", "2MiB")
	b.write("rules", "1.5")
	b.click("next")
	b.until("1.5 is refused", func() bool { return evaluate[string](b, `document.activeElement.dataset.test || ''`) == "rules" })
	b.write("rules", "k")
	b.click("next")
	b.sees("dialog", "set b --active-series 50000 --exemplars 2500000 --request-bytes 2097152 --rules 1500 --samples-per-second 2000000")
	b.sees("changed-limits", "from 2,000 to 1,500")
	b.closeDialog()

	b.goTo("tenants/a")
	b.sees("limits", "of 6")
	b.click("change-limits")
	b.reopensDialog("change-limits")
	b.write("active_series", "\b")
	b.click("next")
	b.sees("dialog", "set a --active-series default")

	const texts = "0|007| 12 |1_000|1__0|_1|1,000|1 000|1.500|1.000k|1.000 KiB|1.1k|1.5|1.|.5k|5m|5K|3G|5 k|1e3|1e|1e-1|1e3k|1e30|-1|k|NaN|Infinity|" +
		"9007199254740993|32MiB|32 mib|8Gi|8GB|1.5KiB|1.1KiB|1.5B|1.500B|10B|1kb|5iB"
	for _, name := range []string{"active_series", "request_bytes"} {
		for text := range strings.SplitSeq(texts, "|") {
			got := evaluate[string](b, fmt.Sprintf(`import('/console/limit.js').then((m) => String(m.parseLimit(%q, %q)))`, name, text))
			want, err := usertext.NumberOf(name, text)
			if got != "undefined" {
				assert.NoError(t, err, "%s %q", name, text)
				assert.Equal(t, strconv.FormatInt(want, 10), got, "%s %q", name, text)
			}
		}
	}
}

func TestALimitBelowTheUsageGetsAWarning(t *testing.T) {
	t.Parallel()
	n := slottedBed(t, 1, 1, fewSlots)
	var samples []sample
	for i := range 184 {
		samples = append(samples, sample{labels.FromStrings("__name__", "up", "i", strconv.Itoa(i)), time.Now().UnixMilli(), 1})
	}
	n.write(0, "a", samples...)
	messages := func(args ...string) string {
		_, text, code := n.try(0, args...)
		require.Zero(t, code, text)
		return text
	}
	const warning = "tenant a: limits.active_series changes from no limit to 100, below the current usage of 184"
	testkit.Until(t, "the CLI warns", func() bool {
		return strings.Contains(messages("tenant", "set", "a", "--active-series", "100", "--dry-run"), warning)
	})
	require.Contains(t, messages("settings", "set", "--dry-run", "tenant_defaults.limits.active_series=100"), warning)
	require.NotContains(t, messages("tenant", "set", "a", "--active-series", "184", "--dry-run"), "below")

	n.cli(0, "tenant", "create", "b")
	n.cli(0, "tenant", "set", "a", "--rules-also", "b", "--series-per-metric", "5k,up=200,free=0")
	b := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	b.sees("who", "admin")
	b.goTo("tenants/a")
	require.Regexp(t, `(?s)default: 5,000, free: no limit, up: 200.*rules also read\s+b`, b.sees("settings", "up: 200"))
	b.sees("limits", "184 of 200")
	b.click("change-limits")
	b.write("active_series", "100")
	b.click("next")
	b.sees("changed-limits", "from no limit to 100")
	b.sees("dialog", warning)

	require.Contains(t, messages("tenant", "set", "a", "--active-series", "100"), warning)
	require.NotContains(t, messages("tenant", "set", "a", "--active-series", "150"), "below", "a higher limit needs no warning")

	// Rules come last, because their evaluation adds a series.
	n.cli(0, "rules", "apply", "-t", "a", yamlFile(t, `groups: [{name: g, rules: [{record: x, expr: none}, {record: z, expr: none}]}]`))
	require.Contains(t, messages("tenant", "set", "a", "--rules", "1", "--dry-run"), "limits.rules changes from 2000 to 1, below the current usage of 2")
}
