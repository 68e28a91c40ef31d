package ingest

import (
	"errors"
	"math"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/ingest/gate"
	"github.com/muster-metrics/muster/ingest/rate"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// bounded returns a single node whose tenant has the given limits, and the node's clock.
func bounded(t testing.TB, l limits.Values) (*node, *writetest.Clock) {
	t.Helper()
	c := writetest.NewClock()
	return single(t, func(cfg *Config) { cfg.Now = c.Now }, func(tn *view.Tenant) { tn.Limits = l }), c
}

func TestTenantOverItsRateIsRefusedBeforeTheBodyIsRead(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n, clock := bounded(t, limits.Values{SamplesPerSecond: 100, BurstSamples: 50})
		at := clock.Now().UnixMilli()
		n.mustPost(writetest.Samples(60, at, 1), 204) // ten more samples than the token bucket holds
		r := n.postRaw([]byte("no snappy at all"))
		if r.Code != http.StatusServiceUnavailable || r.Header().Get("Retry-After") != "1" {
			t.Fatalf("%d, Retry-After %q: %s", r.Code, r.Header().Get("Retry-After"), r.Body)
		}
		for _, want := range []string{"samples_per_second", "the limit is 100,", "about 6", "retry in 1 seconds"} {
			if !strings.Contains(r.Body.String(), want) {
				t.Errorf("%q does not say %q", r.Body, want)
			}
		}
		if got := n.storage.count(tenantID); got != 60 {
			t.Fatalf("%d samples stored, want 60", got)
		}
		clock.Advance(101 * time.Millisecond)
		n.mustPost(writetest.Samples(60, at+1, 2), 204)
		clock.Advance(1)
		n.mustPost(writetest.Samples(1000, at+2, 3), 503)
		clock.Advance(10 * time.Second)
		n.mustPost(writetest.Samples(1000, at+3, 4), 204) // more samples than the burst size
		if got := n.post(writetest.Samples(1, at+4, 5)).Header().Get("Retry-After"); got != "10" {
			t.Fatalf("Retry-After %q, want 10: what is owed comes back at 100 a second", got)
		}
	})
}

func TestChangedLimitAppliesAtOnce(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n, clock := bounded(t, limits.Values{SamplesPerSecond: 10, BurstSamples: 10})
		at := clock.Now().UnixMilli()
		n.mustPost(writetest.Samples(100, at, 1), 204)
		n.mustPost(writetest.Samples(1, at+1, 1), 503)
		free := view.Tenant{Incarnation: 1, Ring: 1, Routed: 1, FutureWindow: 10 * time.Minute}
		v := *n.ing.fence.Latest()
		v.Revision++
		v.Tenant = func(string) (view.Tenant, bool) { return free, true }
		n.ing.SetView(&v)
		n.mustPost(writetest.Samples(1000, at+2, 1), 204)
	})
}

// TestNewSeriesAreChargedAfterwards checks that each new series counts once against the rate limit
// for new series, although three replicas report it.
func TestNewSeriesAreChargedAfterwards(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		clock := writetest.NewClock()
		b := newBed(t, 3, func(c *Config) { c.Now = clock.Now })
		for _, n := range b.nodes {
			n.ing.SetView(b.view(n, 10, writetest.Table(t, 64, 3, 3, 2, 5), map[string]view.Tenant{tenantID: {
				Incarnation: 1, Ring: 1, Routed: 1, FutureWindow: 10 * time.Minute, Limits: limits.Values{NewSeriesPerSecond: 10},
			}}))
		}
		n := b.nodes[0]
		at := clock.Now().UnixMilli()
		n.mustPost(writetest.Samples(300, at, 1), 204) // 200 more series than the ten-second burst allows
		testkit.Until(t, "all three replicas have told of the new series", func() bool {
			return math.Abs(n.ing.Account.Activity(tenantID).NewSeries-300./10) < 1e-6
		})
		r := n.post(writetest.Samples(300, at+1, 2))
		if r.Code != http.StatusServiceUnavailable || r.Header().Get("Retry-After") != "20" || !strings.Contains(r.Body.String(), "new_series_per_second: the limit is 10,") {
			t.Fatalf("%d, Retry-After %q: %s", r.Code, r.Header().Get("Retry-After"), r.Body)
		}
		clock.Advance(20*time.Second + time.Millisecond)
		for k := range int64(20) { // existing series do not count against the rate limit for new series
			n.mustPost(writetest.Samples(300, at+2+k, 3), 204)
		}
	})
}

func TestRetryAfterIsAtMostAMinute(t *testing.T) {
	for after, want := range map[time.Duration]string{0: "1", time.Millisecond: "1", time.Second: "1", 1001 * time.Millisecond: "2", time.Hour: "60", math.MaxInt64: "60"} {
		if got := retryAfterOf(errors.Join(errors.New("x"), &rate.Exceeded{After: after})); got != want {
			t.Errorf("after %v: %s, want %s", after, got, want)
		}
	}
	if retryAfterOf(gate.ErrOverloaded) != "1" {
		t.Error("another error")
	}
}

// TestAnswerNamesTheSeriesLimit checks that the response includes the name and value of the series
// limit.
func TestAnswerNamesTheSeriesLimit(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n, _ := bounded(t, limits.Values{ActiveSeries: 5})
		n.storage.set(func(s *promStorage) { s.judge = refuseAbove(5) })
		req := writetest.Samples(8, now(), 1)
		text := n.mustPost(req, 400)
		if !strings.Contains(text, "even with a stale marker, counts towards the limit for up to three hours") {
			t.Errorf("the answer does not explain which series count: %s", text)
		}
		if !strings.Contains(text, "would exceed the active_series limit of 5: 3, {__name__=\"requests_total\"") || !strings.Contains(text, "3 of 8 samples refused for good, 5 stored") {
			t.Fatalf("answer %q", text)
		}
		req = &prompb.WriteRequest{Timeseries: req.Timeseries[:5]}
		for k := range req.Timeseries {
			req.Timeseries[k].Samples[0].Timestamp++
		}
		n.mustPost(req, 204)
	})
}
