package ingest

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestSendersAreKnownByAddressAndClient(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, nil)
		prometheus := header("User-Agent", "Prometheus/3.16.0")
		for range 2 {
			require.Equal(t, http.StatusNoContent, n.post(writetest.Samples(30, now(), 1), prometheus).Code)
		}
		mixed := writetest.Samples(5, now(), 1)
		mixed.Timeseries[0].Samples[0].Timestamp = 5
		require.Equal(t, http.StatusBadRequest, n.post(mixed, func(r *http.Request) { r.RemoteAddr = "10.0.0.9:80" }).Code)
		_, err := n.router(nil).RemoteWrite(t.Context(), alone(tenantID, 0, forwarded("x", now())))
		require.NoError(t, err)

		got, total := n.ing.Account.Senders(tenantID, 10)
		require.Equal(t, 3, total)
		require.Len(t, got, 3)
		for i := range got {
			require.Positive(t, got[i].SamplesPerSecond)
			require.WithinDuration(t, time.Now(), got[i].Last, time.Minute)
			got[i].SamplesPerSecond, got[i].Last = 0, time.Time{}
		}
		require.Contains(t, got[2].Client, "grpc-go")
		got[2].Client = ""
		require.Equal(t, []account.Sender{
			{Tenant: tenantID, From: "192.0.2.1", Client: "Prometheus/3.16.0", Protocol: "remote write 1.0"},
			{Tenant: tenantID, From: "10.0.0.9", Protocol: "remote write 1.0", Refused: 1},
			{Tenant: tenantID, From: "127.0.0.1", Protocol: "Thanos"},
		}, got)
		got, total = n.ing.Account.Senders("", 1)
		require.Len(t, got, 1)
		require.Equal(t, 3, total)
		_, total = n.ing.Account.Senders("another", 10)
		require.Zero(t, total)
	})
}
