package ingest

import (
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestEachKindOfRefusalIsLogged triggers each kind of refusal many times and checks the log.
func TestEachKindOfRefusalIsLogged(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, func(tn *view.Tenant) { tn.Limits = limits.Values{SeriesPerRequest: 50} })
		log, lines := writetest.Log()
		n.ing.Account = account.New(account.Config{Log: log}, nil)
		n.storage.judge = func(ls labels.Labels) peerpb.Outcome {
			switch ls.Get("instance") {
			case "host-0001":
				return peerpb.Outcome_SERIES_LIMIT
			case "host-0002":
				return peerpb.Outcome_FAILED
			}
			return peerpb.Outcome_STORED
		}
		for range 20 {
			old := writetest.Samples(1, 5, 1)
			old.Timeseries[0].Labels[1].Value = strings.Repeat("long", 100)
			n.mustPost(writetest.Samples(1, now(), 1), http.StatusNoContent)
			n.mustPost(old, http.StatusBadRequest)
			n.mustPost(writetest.Samples(2, now(), 1), http.StatusBadRequest)
			n.mustPost(writetest.Samples(3, now(), 1), http.StatusServiceUnavailable)
			n.mustPost(writetest.Samples(51, now(), 1), http.StatusRequestEntityTooLarge)
			if w := n.postRaw([]byte("nonsense")); w.Code != http.StatusBadRequest {
				t.Fatal(w.Code, w.Body)
			}
			if w := n.post(writetest.Samples(1, now(), 1), header("Content-Type", "text/html")); w.Code != http.StatusUnsupportedMediaType {
				t.Fatal(w.Code, w.Body)
			}
		}
		got := lines()
		for _, kind := range []string{
			`kind="older than out_of_order_window" status=400 requests=1 samples=1 example=`,
			`kind="series would be new and active_series is reached" status=400 requests=1 samples=1`,
			`kind="no quorum" status=503 requests=1 samples=1`,
			`kind="too large" status=413`,
			`kind=malformed status=400`,
			`kind="form that is not taken" status=415`,
		} {
			found := 0
			for _, l := range got {
				if strings.Contains(l, kind) && strings.Contains(l, "tenant="+tenantID) && len(l) < 500 {
					found++
				}
			}
			if found != 1 {
				t.Errorf("%d lines with %s: %q", found, kind, got)
			}
		}
		if len(got) != 6 {
			t.Errorf("%d lines: %q", len(got), got)
		}
	})
}
