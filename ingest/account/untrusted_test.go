package account

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
)

func TestUntrustedSendersAreReportedWithinBoundsAndAreNoFailures(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	a := New(Config{Now: func() time.Time { return now }, Log: slog.New(slog.DiscardHandler)}, prometheus.NewRegistry())
	reported := func() map[string]uint64 {
		all := map[string]uint64{}
		for _, l := range a.Losses(100) {
			all[strings.TrimPrefix(l.GetReason(), untrustedPrefix)] = l.GetCount()
		}
		return all
	}
	for i := range 1000 {
		a.Untrusted("192.0.2.1")
		a.Untrusted(fmt.Sprintf("2001:db8::%x", i))
	}
	require.Len(t, reported(), maxUntrusted+1)
	require.EqualValues(t, 1000, reported()["192.0.2.1"])
	require.InDelta(t, 2000, testutil.ToFloat64(a.untrusted), 0)
	require.Zero(t, testutil.CollectAndCount(a.requests))

	now = now.Add(2 * time.Minute)
	require.Empty(t, reported())
	a.Untrusted("192.0.2.2")
	require.Equal(t, map[string]uint64{"192.0.2.2": 1}, reported())
	senders, _ := a.Senders("", 10)
	require.Len(t, senders, 1)
	require.Contains(t, senders[0].Protocol, "192.0.2.2")
}
