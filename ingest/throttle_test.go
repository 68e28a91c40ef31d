package ingest

import (
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// switchedThrottler stops all tenants while it is on, and takes the given time to say so.
type switchedThrottler struct {
	admit.Throttler
	on    atomic.Bool
	delay time.Duration
}

func (s *switchedThrottler) Refuses(string) error {
	if !s.on.Load() {
		return nil
	}
	time.Sleep(s.delay)
	return errors.New("the tenant is throttled")
}

func TestAThrottledShareIsRepairedOnlyIfTheWriteSucceeds(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		for _, delay := range []time.Duration{0, time.Second} {
			testkit.Bubble(t, func(t *testing.T) { testThrottledShares(t, nodes, delay) })
		}
	}
}

func testThrottledShares(t *testing.T, nodes int, delay time.Duration) {
	var throttlers []*switchedThrottler
	b := newBed(t, nodes, func(c *Config) {
		throttlers = append(throttlers, &switchedThrottler{delay: delay * time.Duration(len(throttlers))})
		c.Tenants = throttlers[len(throttlers)-1]
	})
	b.show(10, writetest.Table(t, 64, nodes, 3, 2, 5))
	for _, s := range throttlers[1:] {
		s.on.Store(true)
	}
	request := writetest.Samples(100, now(), 1)
	for _, n := range b.nodes[:2] {
		w := n.post(request)
		require.Equal(t, http.StatusServiceUnavailable, w.Code)
		require.Equal(t, "5", w.Header().Get("Retry-After"))
		require.Contains(t, w.Body.String(), "the tenant is throttled")
		counted, err := testutil.GatherAndCount(n.reg, "muster_ingest_requests_throttled_total")
		require.NoError(t, err)
		require.Equal(t, 1, counted)
	}
	time.Sleep(10 * time.Second)
	missed := b.nodes[0].ing.cfg.Missed
	require.Empty(t, missed.Stores())

	for _, s := range throttlers[2:] {
		s.on.Store(false)
	}
	b.nodes[0].mustPost(request, http.StatusNoContent)
	time.Sleep(10 * time.Second)
	require.Len(t, missed.Stores(), 1)
	require.Contains(t, missed.Stores(), b.nodes[1].store)
}
