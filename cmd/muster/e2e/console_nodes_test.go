//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"

	"github.com/muster-metrics/muster/api/console"
	"github.com/muster-metrics/muster/api/console/consoletest"
)

// nearestWarning is a script that computes the smallest Oklab distance between a node's colour in
// the slot map and the colours that the legend uses for problems.
const nearestWarning = `(() => {
	const lab = (e) => {
		const probe = document.body.appendChild(document.createElement('i'))
		probe.style.color = 'oklab(from ' + getComputedStyle(e).backgroundColor + ' l a b / 1)'
		const parts = getComputedStyle(probe).color.match(/-?[\d.]+(e-?\d+)?/g).map(Number)
		probe.remove()
		return parts
	}
	const nodes = [...document.querySelectorAll('.holder i')].map(lab), warnings = [...document.querySelectorAll('.legend i:not(.ringed)')].map(lab)
	return Math.min(...nodes.flatMap((n) => warnings.map((w) => Math.hypot(...n.map((v, i) => v - w[i])))))
})()`

func TestConsoleShowsADeadNodeAmongHealthyOnes(t *testing.T) {
	t.Parallel()
	cluster := consoletest.Cluster{Nodes: 8, Tenants: 3, Slots: 256, Silent: 1, Version: "1.12.0-rc.1-345-g5684191a-dirty"}
	mux := http.NewServeMux()
	mux.Handle("/api/", cluster.Handler())
	mux.Handle("/console/session", cluster.Handler())
	mux.Handle("/", console.Handler())
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	b := browse(t, s.URL+"/#once=made-up")

	b.sees("verdict", "n8")
	b.goTo("nodes")
	assert.NotRegexp(t, `free|\bms\b`, b.sees("node-n8", "silent"), "nothing is known of its disk and its clock")
	b.sees("node-n1", "GiB free")
	b.sees("node-n1", "cores")
	for _, width := range []int64{360, 900, 1024, 1260, 1280, 1440} {
		b.do(chromedp.EmulateViewport(width, 800))
		assert.Zero(t, evaluate[int](b, `[...document.querySelectorAll('[data-test=remove]')].filter((e) =>
			e.getBoundingClientRect().right > e.closest('.scroll').getBoundingClientRect().right).length`), "buttons that are cut off at %d px", width)
	}

	b.goTo("slots")
	b.sees("holder-n8", "silent")
	for _, theme := range []string{"light", "dark"} {
		evaluate[string](b, fmt.Sprintf(`document.documentElement.dataset.theme = %q`, theme))
		assert.Greater(t, evaluate[float64](b, nearestWarning), 0.14, "a node has the colour of trouble in the %s theme", theme)
	}
}

func TestSenderExamplesUseTheURLOfAMember(t *testing.T) {
	t.Parallel()
	b := browse(t, serveFakeConsole(t, consoletest.Cluster{Nodes: 3, Tenants: 2, Slots: 64}, nil)+"/#once=made-up")
	b.sees("cluster", "made-up")
	const api = "https://n1.example:19291/api/v1/"
	for sender, want := range map[string]string{
		"prometheus": "url: " + api + "receive\n",
		"otlp":       "endpoint: " + api + "otlp/v1/metrics\n",
		"vmagent":    "url=" + api + "receive ",
		"alloy":      `"` + api + `receive"`,
	} {
		b.goTo("senders?with=" + sender)
		b.sees("snippet", want)
	}
}
