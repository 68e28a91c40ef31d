//go:build integration

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestAnOperatorCancelsAHeavyQuery cancels a tenant's query in the console. The client's error must
// name the user who cancelled it.
func TestAnOperatorCancelsAHeavyQuery(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1, 1)
	now := time.Now().Truncate(time.Second)
	b.write(0, "team-a", batch("up", 100, now.UnixMilli())...)
	w := browse(t, openConsole(t, b.nodes[0].cfg.DataDir))
	w.sees("cluster", "test")

	type answer struct {
		text string
		err  error
	}
	answered := make(chan answer, 1)
	go func() { // run a slow query, which sorts 7,200 values 11,000 times for each series
		form := url.Values{
			"query": {fmt.Sprintf("quantile_over_time(0.9, (up @ %d * time())[2h:1s])", now.Unix())},
			"start": {fmt.Sprint(now.Unix() - 10_999)}, "end": {fmt.Sprint(now.Unix())}, "step": {"1"},
		}
		r, err := http.NewRequest(http.MethodGet, "http://"+b.nodes[0].cfg.Write+"/api/v1/query_range?"+form.Encode(), nil)
		if err == nil {
			r.Header.Set("THANOS-TENANT", "team-a")
			r.Header.Set("User-Agent", "Grafana/12.0")
			var resp *http.Response
			if resp, err = http.DefaultClient.Do(r); err == nil {
				defer resp.Body.Close()
				var text []byte
				text, err = io.ReadAll(resp.Body)
				answered <- answer{string(text), err}
				return
			}
		}
		answered <- answer{err: err}
	}()

	w.goTo("queries")
	shown := w.sees("running-query", "quantile_over_time")
	require.Contains(t, shown, "team-a")
	require.Contains(t, shown, "Grafana/12.0")
	w.click("cancel")
	got := <-answered
	require.NoError(t, got.err)
	require.Contains(t, got.text, "the query was cancelled by ")
	w.until("no query runs", func() bool { return w.texts("running-query") == "" })
	evaluate[any](w, `document.querySelector('[data-test="recent-queries"] button:last-child').click() ?? true`)
	require.Contains(t, w.sees("finished-query", "the query was cancelled by "), "quantile_over_time")
}
