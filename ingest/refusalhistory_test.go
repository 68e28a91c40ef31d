package ingest

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestRefusalsSayWhatWasWrong sends invalid requests twice, from two senders, and checks the
// refusal history.
func TestRefusalsSayWhatWasWrong(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, func(tn *view.Tenant) { tn.Limits = limits.Values{SeriesPerRequest: 50, ActiveSeries: 7} })
		n.storage.judge = func(ls labels.Labels) peerpb.Outcome {
			if ls.Get("instance") == "host-0001" {
				return peerpb.Outcome_SERIES_LIMIT
			}
			return peerpb.Outcome_STORED
		}
		for range 2 {
			old := writetest.Samples(1, 5, 1)
			old.Timeseries[0].Labels[1].Value = strings.Repeat("long", 1000)
			n.mustPost(old, http.StatusBadRequest)
			n.mustPost(writetest.Samples(2, now(), 1), http.StatusBadRequest)
			n.mustPost(writetest.Samples(51, now(), 1), http.StatusRequestEntityTooLarge)
		}
		other := n.post(writetest.Samples(51, now(), 1), func(r *http.Request) { r.RemoteAddr = "[2001:db8::1]:80" })
		require.Equal(t, http.StatusRequestEntityTooLarge, other.Code)

		got := n.ing.Account.Refusals(tenantID)
		require.Len(t, got, 4)
		for i := range got {
			require.WithinDuration(t, time.Now(), got[i].Time, time.Minute)
			got[i] = account.Refusal{Reason: got[i].Reason, Samples: got[i].Samples, Series: got[i].Series, Detail: got[i].Detail, From: got[i].From}
		}
		require.Less(t, len(got[3].Series), 600)
		require.Contains(t, got[3].Series, `requests_total{instance="longlong`)
		got[3].Series = ""
		const tooLarge = "more than 50 series in a request"
		require.Equal(t, []account.Refusal{
			{Reason: "too large", From: "2001:db8::1", Detail: tooLarge},
			{Reason: "too large", From: "192.0.2.1", Detail: tooLarge},
			{
				Reason: "series would be new and active_series is reached", Samples: 2, From: "192.0.2.1",
				Series: `requests_total{instance="host-0001", job="api"}`, Detail: "new series would exceed the active_series limit of 7: send fewer series, or raise the tenant's limit" +
					"; a series that has ended, even with a stale marker, counts towards the limit for up to three hours",
			},
			{
				Reason: "older than out_of_order_window", Samples: 2, From: "192.0.2.1",
				Detail: "check whether the sender was disconnected for that long, its clock is behind, or its timestamps use the wrong unit; the first refused sample is at 1970-01-01T00:00:00Z (5 ms)",
			},
		}, got)
		require.Empty(t, n.ing.Account.Refusals("another"))
	})
}

// Operators must see immediately which tenants' samples are being refused.
func TestRefusedTenantsHaveTheRateOfTheLastMinute(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, nil)
		require.Empty(t, n.ing.Account.RefusedTenants(5))
		n.mustPost(writetest.Samples(7, now(), 1), http.StatusNoContent)
		require.Empty(t, n.ing.Account.RefusedTenants(5))
		n.mustPost(writetest.Samples(20, 5, 1), http.StatusBadRequest)
		got := n.ing.Account.RefusedTenants(5)
		require.Len(t, got, 1)
		require.Equal(t, []any{tenantID, "older than out_of_order_window"}, []any{got[0].Tenant, got[0].Reason})
		require.InDelta(t, 2, got[0].RefusedPerSecond, 0.01) // rates are averaged over at least ten seconds
		require.Empty(t, n.ing.Account.RefusedTenants(0))
	})
}
