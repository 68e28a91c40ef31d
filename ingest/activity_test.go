package ingest

import (
	"log/slog"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/rate"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestActivityHasWhatBecameOfWrites(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var ms atomic.Int64
		ms.Store(time.Now().Truncate(time.Minute).UnixMilli())
		b := newBed(t, 1, func(c *Config) { c.Now = func() time.Time { return time.UnixMilli(ms.Load()) } })
		b.show(10, writetest.Table(t, 64, 1, 1, 1, 5))
		n := b.nodes[0]
		n.storage.set(func(s *promStorage) {
			s.judge = func(ls labels.Labels) peerpb.Outcome {
				if ls.Get("instance") == "host-0002" {
					return peerpb.Outcome_SERIES_LIMIT
				}
				return peerpb.Outcome_STORED
			}
		})
		n.mustPost(writetest.Samples(3, now(), 1), http.StatusBadRequest)
		got := map[string]account.Activity{}
		n.ing.Account.Activities(func(tenant string, a account.Activity) { got[tenant] = a })
		require.Equal(t, got[tenantID], n.ing.Account.Activity(tenantID))
		require.Equal(t, map[string]account.Activity{tenantID: {
			SamplesPerSecond: 2. / 10, Refused: map[string]uint64{"series would be new and active_series is reached": 1},
		}}, got)
	})
}

// A sender that writes all its samples once a minute must not show a higher use of its rate limit
// than a sender that writes continuously.
func TestTheUseOfALimitIsThatOfTheSameMinute(t *testing.T) {
	at := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	clock := func() time.Time { return at }
	rates := rate.New(clock, func() {})
	acc := account.New(account.Config{Now: clock, Log: slog.New(slog.DiscardHandler), Offered: rates.Measured}, nil)
	tenant := view.Tenant{Incarnation: 1, Ring: 1, Routed: 1, Limits: limits.Values{SamplesPerSecond: 10, NewSeriesPerSecond: 10}}
	for range 5 {
		at = at.Add(time.Minute)
		require.NoError(t, rates.Admit(tenantID, tenant))
		require.NoError(t, rates.Charge(t.Context(), tenantID, tenant, 540))
		rates.ChargeNewSeries(tenantID, 1, 60)
		acc.Write(account.Source{Tenant: tenantID}, &account.Result{Samples: 540, Stored: 540})
		for _, after := range []time.Duration{0, time.Second, 20 * time.Second} {
			at = at.Add(after)
			a := acc.Activity(tenantID)
			require.InDelta(t, a.SamplesPerSecond, a.OfferedSamples, 1e-9)
			if at.Minute() > 1 { // the last 60 seconds may include two of the requests, hence twice the average rate
				require.LessOrEqual(t, a.OfferedSamples, 2*540./60)
				require.LessOrEqual(t, a.NewSeries, 2*60./60)
			}
		}
		at = at.Truncate(time.Minute)
	}
}
