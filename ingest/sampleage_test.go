package ingest

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/relabel"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// outage is a test node whose maximum sample age can be raised only while its simulated
// cluster has a leader.
type outage struct {
	*node
	tenant   view.Tenant
	revision uint64
	accepted atomic.Int64 // maximum sample age that the cluster has accepted
	asked    atomic.Int64
	led      atomic.Bool
}

func newOutage(t *testing.T, change func(*view.Tenant)) *outage {
	t.Helper()
	o := &outage{tenant: view.Tenant{
		Incarnation: 1, Ring: 1, Routed: 1, OutOfOrderWindow: time.Hour, FutureWindow: 10 * time.Minute, Backlog: 24 * time.Hour,
	}}
	if change != nil {
		change(&o.tenant)
	}
	o.led.Store(true)
	o.accepted.Store(int64(2 * time.Hour))
	b := newBed(t, 1, func(c *Config) { c.AcceptSampleAge = o.accept })
	o.node = b.nodes[0]
	o.show()
	return o
}

func (o *outage) accept(_ context.Context, age time.Duration) error {
	o.asked.Add(1)
	if !o.led.Load() {
		return errors.New("there is no leader")
	}
	o.accepted.Store(max(o.accepted.Load(), int64(age)))
	o.show()
	return nil
}

// show gives the node a new view of the cluster that contains the current maximum sample
// age.
func (o *outage) show() {
	o.revision++
	v := o.bed.view(o.node, 10+o.revision, writetest.Table(o.t, 64, 1, 1, 1, 5), map[string]view.Tenant{tenantID: o.tenant})
	accepted := time.Duration(o.accepted.Load())
	v.MaxSampleAge = func(time.Time) time.Duration { return accepted }
	o.ing.SetView(v)
}

func ago(d time.Duration) int64 { return time.Now().Add(-d).UnixMilli() }

func TestLateSamplesAreAcceptedAfterReadsLookForThem(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		o := newOutage(t, nil)
		o.mustPost(writetest.Samples(3, ago(90*time.Minute), 1), http.StatusNoContent)
		if n := o.asked.Load(); n != 0 {
			t.Fatalf("asked %d times for what reads look for anyway", n)
		}
		for _, age := range []time.Duration{12 * time.Hour, 11 * time.Hour, 12 * time.Hour, 3 * time.Hour} {
			o.mustPost(writetest.Samples(3, ago(age), 1), http.StatusNoContent)
		}
		if n := o.asked.Load(); n != 1 {
			t.Fatalf("asked %d times for one outage", n)
		}
	})
}

func TestLateSamplesAreDeferredWithoutALeader(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		o := newOutage(t, nil)
		o.led.Store(false)
		w := o.post(writetest.Samples(3, ago(12*time.Hour), 1))
		if w.Code != http.StatusServiceUnavailable || w.Header().Get("Retry-After") == "" || !strings.Contains(w.Body.String(), "there is no leader") {
			t.Fatalf("%d, Retry-After %q: %s", w.Code, w.Header().Get("Retry-After"), w.Body)
		}
		o.mustPost(writetest.Samples(3, now(), 1), http.StatusNoContent)
		o.led.Store(true)
		o.mustPost(writetest.Samples(3, ago(12*time.Hour), 1), http.StatusNoContent)
	})
}

// The cluster's acceptance of a larger sample age expires. It is renewed hours in advance, because
// there may be no leader at the time of expiry.
func TestSampleAgeIsRenewedBeforeItExpires(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		o := newOutage(t, nil)
		o.accepted.Store(int64(16 * time.Hour))
		end := time.Now().Add(view.RenewAhead / 2)
		v := o.bed.view(o.node, 20, writetest.Table(t, 64, 1, 1, 1, 5), map[string]view.Tenant{tenantID: o.tenant})
		v.MaxSampleAge = func(at time.Time) time.Duration {
			if at.After(end) {
				return 2 * time.Hour
			}
			return 16 * time.Hour
		}
		o.ing.SetView(v)
		o.led.Store(false)
		go o.ing.Run(t.Context())
		o.mustPost(writetest.Samples(3, ago(12*time.Hour), 1), http.StatusNoContent)
		testkit.Until(t, "the cluster is asked", func() bool { return o.asked.Load() == 1 })
	})
}

func TestAnswerNamesTheMaximumAge(t *testing.T) {
	testkit.Long(t)
	for _, c := range []struct {
		name   string
		change func(*view.Tenant)
		age    time.Duration
		text   string // expected error text; "" if the samples are accepted
	}{
		{"after a day", nil, 24*time.Hour - time.Minute, ""},
		{"after more", nil, 24*time.Hour + time.Minute, "older than 1d, the maximum age of a sender's backlog; raise out_of_order_window to accept older samples: 3, "},
		{"a longer window", func(tn *view.Tenant) { tn.OutOfOrderWindow = 72 * time.Hour }, 71 * time.Hour, ""},
		{"beyond a longer window", func(tn *view.Tenant) { tn.OutOfOrderWindow = 72 * time.Hour }, 73 * time.Hour, "older than out_of_order_window: 3, "},
		{"retained for less", func(tn *view.Tenant) { tn.Retention = 6 * time.Hour }, 7 * time.Hour, "older than the tenant's retention, 6h: 3, "},
		{"within what is retained", func(tn *view.Tenant) { tn.Retention = 6 * time.Hour }, 5 * time.Hour, ""},
		{"an old cluster", func(tn *view.Tenant) { tn.Backlog = 0 }, 2 * time.Hour, "older than out_of_order_window: 3, "},
	} {
		t.Run(c.name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				o := newOutage(t, c.change)
				o.accepted.Store(int64(100 * time.Hour))
				o.show()
				if c.text == "" {
					o.mustPost(writetest.Samples(3, ago(c.age), 1), http.StatusNoContent)
					return
				}
				if text := o.mustPost(writetest.Samples(3, ago(c.age), 1), http.StatusBadRequest); !strings.Contains(text, c.text) {
					t.Fatalf("answered %q, want %q", text, c.text)
				}
			})
		})
	}
}

func TestEveryLateSampleIsNoticed(t *testing.T) {
	for name, change := range map[string]func(*view.Tenant){
		"as it came": nil,
		"by rules":   func(tn *view.Tenant) { tn.Relabel = []*relabel.Config{setting("by", "a")} },
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				o := newOutage(t, change)
				req := writetest.Samples(3, now(), 1)
				req.Timeseries[1].Samples[0].Timestamp = ago(12 * time.Hour)
				o.mustPost(req, http.StatusNoContent)
				if o.asked.Load() != 1 {
					t.Fatal("reads do not look for them")
				}
			})
		})
	}
}
