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
)

// TestAnOperatorFindsWhatGrows uses the console to find the tenant and the metric that created the
// most series in the last hour. One label value contains HTML markup that must be escaped.
func TestAnOperatorFindsWhatGrows(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1, 1)
	now := time.Now().UnixMilli()
	b.write(0, "quiet", batch("up", 30, now)...)
	const hostile = `<img src=x onerror="document.title='owned'">`
	grown := batch("up", 30, now)
	for i := range 170 {
		series := labels.FromStrings("__name__", "requests_by_user", "path", hostile, "user", fmt.Sprint(i))
		grown = append(grown, sample{series, now, 1})
	}
	b.write(0, "noisy", grown...)

	w := browse(t, openConsole(t, b.nodes[0].cfg.DataDir))
	w.sees("cluster", "test")
	w.goTo("tenants?sort=new_series")
	w.sees("tenant-quiet", "30")
	w.sees("tenant-noisy", "200")
	first := evaluate[string](w, `document.querySelector('tbody tr').innerText`)
	require.True(t, strings.HasPrefix(first, "noisy"), first)

	w.do(clickOn(chromedp.CSS(`[data-test=tenant-noisy] a`)))
	w.do(clickOn(chromedp.CSS(`a[href="#/cardinality?tenant=noisy"]`)))
	metrics := w.sees("newSeriesCountByMetricName", "requests_by_user")
	require.Less(t, strings.Index(metrics, "requests_by_user"), strings.Index(metrics, "up"), metrics)
	require.Contains(t, metrics, "170")
	w.sees("newSeriesCountByLabelValuePair", "path="+hostile)
	require.Zero(t, evaluate[int](w, `document.querySelectorAll('img').length`))
}
