package alerttest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// page serves a node's metrics. An empty page hangs.
type page struct{ atomic.Value }

func (p *page) RoundTrip(req *http.Request) (*http.Response, error) {
	text := p.Load().(string)
	if text == "" {
		<-req.Context().Done()
		return nil, req.Context().Err()
	}
	w := httptest.NewRecorder()
	fmt.Fprintln(w, text)
	return w.Result(), nil
}

func TestAlertsFireAndEndAsInPrometheus(t *testing.T) {
	const memory = "muster_ingest_memory_held_bytes 9\nmuster_ingest_memory_budget_bytes 10"
	for _, scale := range []time.Duration{1, 4} {
		synctest.Test(t, func(t *testing.T) {
			began, minute := time.Now(), scale*time.Minute
			p := &page{}
			p.Store(memory + "\nmuster_tsdb_cut_failures_total 0")
			target := HTTPTarget("n1", &http.Client{Transport: p}, "http://n1/metrics")
			changes := 0
			m := Start(t, Config{
				Targets: func() []Target { return []Target{target} }, Interval: minute, Scale: float64(scale),
				OnChange: func(Alert) { changes++ },
			})
			time.Sleep(minute / 2)
			require.Equal(t, `[MusterMemoryNearBudget{instance="n1"}]`, fmt.Sprint(m.Pending()))
			require.Empty(t, m.Firing())
			p.Store(memory + "\nmuster_tsdb_cut_failures_total 1")
			time.Sleep(19 * minute)
			require.Len(t, m.Firing(), 2)
			p.Store("")
			time.Sleep(10 * minute)
			p.Store("unused 1")
			time.Sleep(60 * minute)
			m.Stop()

			var history []string
			for _, a := range m.History() {
				history = append(history, fmt.Sprintf("%s %s %d-%d", a, a.Severity, a.From.Sub(began)/minute, a.Until.Sub(began)/minute))
			}
			require.Equal(t, []string{
				`MusterBlockNotWritten{instance="n1"} warning 1-20`,
				`MusterMemoryNearBudget{instance="n1"} warning 10-20`,
				`MusterNoLeader{} critical 22-30`,
				`MusterNodeDown{instance="n1"} warning 25-30`,
			}, history)
			require.Equal(t, 8, changes)
			require.Empty(t, m.Firing())
			require.Empty(t, m.store.series["unused"])
			require.Empty(t, m.store.series["muster_tsdb_cut_failures_total"])
		})
	}
}
