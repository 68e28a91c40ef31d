package ingest

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/rate"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// has checks that the node stores exactly the given series for a tenant.
func (n *node) has(tenant string, want ...string) {
	n.t.Helper()
	got := slices.Sorted(maps.Keys(n.storage.content(tenant)))
	slices.Sort(want)
	if !slices.Equal(got, want) {
		n.t.Errorf("%s has of %s %v, want %v", n.name, tenant, got, want)
	}
}

// split returns a node that splits requests into tenants by the label "team".
func split(t *testing.T, tenants map[string]view.Tenant, change func(*view.View)) *node {
	t.Helper()
	b := newBed(t, 1, nil)
	n := b.nodes[0]
	for id, tn := range tenants {
		tn.Incarnation, tn.Ring, tn.Routed, tn.OutOfOrderWindow, tn.FutureWindow = 1, 1, 1, max(tn.OutOfOrderWindow, time.Hour), 10*time.Minute
		tenants[id] = tn
	}
	v := b.view(n, 10, writetest.Table(t, 64, 1, 1, 1, 5), tenants)
	v.SplitLabel = "team"
	if change != nil {
		change(v)
	}
	n.ing.SetView(v)
	return n
}

func TestRequestIsSplitByLabel(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := split(t, map[string]view.Tenant{
			tenantID: {}, "a": {Relabel: []*relabel.Config{setting("by", "a")}}, "b": {OutOfOrderWindow: 5 * time.Hour},
		}, nil)
		at := now()
		old := at - 2*time.Hour.Milliseconds()
		n.mustPost(request(
			sampleAt(at, "__name__", "up", "team", "a"), sampleAt(at, "__name__", "up", "team", "b"), sampleAt(at, "__name__", "up"),
			sampleAt(at, "__name__", "down", "team", "b"), sampleAt(old, "__name__", "old", "team", "b"),
		), http.StatusNoContent)
		n.has("a", `{__name__="up", by="a"}`)
		n.has("b", `{__name__="up"}`, `{__name__="down"}`, `{__name__="old"}`)
		n.has(tenantID, `{__name__="up"}`)

		// Each tenant's part of the request is checked against that tenant's limits.
		text := n.mustPost(request(sampleAt(old, "__name__", "old", "team", "a"), sampleAt(at+1, "__name__", "up", "team", "b")), http.StatusBadRequest)
		if !strings.Contains(text, "1 of 2 samples refused for good, 1 stored") || !strings.Contains(text, `tenant "a": older than out_of_order_window: 1, {__name__="old", by="a"}`) {
			t.Error(text)
		}
		if len(n.storage.content("b")[`{__name__="up"}`]) != 2 {
			t.Error("the good part is not stored")
		}
	})
}

func TestRefusedPartLeavesTheOthersStored(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := split(t, map[string]view.Tenant{tenantID: {}, "a": {}, "sam": {Suspended: true}}, func(v *view.View) {
			v.Admit = func(_ context.Context, from, id string) error {
				switch {
				case from != tenantID:
					return fmt.Errorf("asked for %s", from)
				case id == "gone":
					return fmt.Errorf("tenant gone was deleted: %w", ErrTenantRefused)
				case id == "sam":
					return fmt.Errorf("tenant sam is suspended: %w", ErrTenantRefused)
				case strings.Contains(id, "/"):
					return fmt.Errorf("no: %w", ErrTenantName)
				}
				return nil
			}
		})
		at := now()
		text := n.mustPost(request(
			sampleAt(at, "__name__", "up", "team", "gone"), sampleAt(at, "__name__", "up", "team", "../a"), sampleAt(at, "__name__", "up", "team", "sam"),
			sampleAt(at, "__name__", "up", "team", "a"), sampleAt(at, "__name__", "up"),
		), http.StatusBadRequest)
		for _, line := range []string{
			"3 of 5 samples refused for good, 2 stored", `tenant "gone": tenant gone was deleted`, `tenant "../a": no: invalid tenant ID`, `tenant "sam": tenant sam is suspended`,
		} {
			if !strings.Contains(text, line) {
				t.Errorf("the answer lacks %q: %s", line, text)
			}
		}
		n.has("a", `{__name__="up"}`)
		n.has(tenantID, `{__name__="up"}`)
		n.mustPost(request(sampleAt(at, "__name__", "up", "team", "gone")), http.StatusForbidden)
		n.mustPost(request(sampleAt(at, "__name__", "up", "team", "../a")), http.StatusBadRequest)

		many := request()
		for k := range 1000 {
			many.Timeseries = append(many.Timeseries, sampleAt(at, "__name__", "up", "team", fmt.Sprintf("t%d", k)))
		}
		if text := n.mustPost(many, http.StatusRequestEntityTooLarge); !strings.Contains(text, "more than 1000 tenants in a request") {
			t.Error(text)
		}
	})
}

func TestSplitCreatesTenants(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		var made sync.Map
		n := split(t, map[string]view.Tenant{tenantID: {}}, func(v *view.View) {
			v.AutoCreate = true
			known := v.Tenant
			v.Tenant = func(id string) (view.Tenant, bool) {
				if _, ok := made.Load(id); ok {
					return known(tenantID)
				}
				return known(id)
			}
		})
		n.ing.ensure = ensurer(func(_ context.Context, id string) error { made.Store(id, true); return nil })
		req := request()
		for k := range 40 {
			req.Timeseries = append(req.Timeseries, sampleAt(now(), "__name__", "up", "team", fmt.Sprintf("t%d", k)))
		}
		n.mustPost(req, http.StatusNoContent)
		for k := range 40 {
			n.has(fmt.Sprintf("t%d", k), `{__name__="up"}`)
		}
	})
}

// Senders can make up any number of tenant names, so metrics for nonexistent tenants would have
// unbounded cardinality.
func TestInventedTenantsHaveNoMetrics(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := split(t, map[string]view.Tenant{tenantID: {}}, func(v *view.View) {
			v.AutoCreate = true
			v.NewTenant = func(string) view.Tenant { return view.Tenant{FutureWindow: time.Minute} }
		})
		n.ing.ensure = ensurer(func(_ context.Context, id string) error { return fmt.Errorf("%s is created", id) })
		bad := request(sampleAt(now(), "__name__", "up", "job", "a", "job", "b"))
		for _, id := range []string{"invented", tenantID} {
			if w := n.postAs(id, bad); w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "duplicate label name") {
				t.Fatalf("%d %s", w.Code, w.Body)
			}
		}
		for id, want := range map[string]float64{"invented": 0, "": 1, tenantID: 1} {
			if got := n.metric(fmt.Sprintf(`muster_ingest_samples_refused_total{reason="duplicate label name",tenant=%q}`, id)); got != want {
				t.Errorf("%v samples refused of %q, want %v", got, id, want)
			}
		}
		n.ing.Account.Activities(func(id string, _ account.Activity) {
			if id != tenantID {
				t.Errorf("the activity of %q is remembered", id)
			}
		})
	})
}

func TestPartWithoutAQuorumIsDeferred(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := split(t, map[string]view.Tenant{tenantID: {}, "a": {}, "b": {}}, nil)
		n.storage.set(func(s *promStorage) {
			s.gate = func(tenant string) error {
				if tenant == "b" {
					return fmt.Errorf("disk full")
				}
				return nil
			}
			s.judge = func(ls labels.Labels) peerpb.Outcome {
				if ls.Get("__name__") == "bad" {
					return peerpb.Outcome_CONFLICT
				}
				return peerpb.Outcome_STORED
			}
		})
		text := n.mustPost(request(
			sampleAt(now(), "__name__", "up", "team", "a"), sampleAt(now(), "__name__", "up", "team", "b"), sampleAt(now(), "__name__", "bad"),
		), http.StatusServiceUnavailable)
		for _, line := range []string{"1 of 3 samples lack their quorum", `tenant "b": n1: disk full: 1, `, `tenant "team-a": another value is held at that time: 1, `} {
			if !strings.Contains(text, line) {
				t.Errorf("the answer lacks %q: %s", line, text)
			}
		}
		n.has("a", `{__name__="up"}`)
	})
}

func TestRelabelSplitReleasesMemory(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := split(t, map[string]view.Tenant{tenantID: {}, "a": {Relabel: []*relabel.Config{setting("x", strings.Repeat("y", 200))}}}, nil)
		for k := range int64(50) {
			req := request()
			for s := range 100 {
				req.Timeseries = append(req.Timeseries, sampleAt(now()+k, "__name__", "up", "n", fmt.Sprint(s), "team", "a"))
			}
			n.mustPost(req, http.StatusNoContent)
		}
		if got := n.storage.count("a"); got != 5000 {
			t.Errorf("%d samples, want 5000", got)
		}
		testkit.Until(t, "everything is given back", func() bool {
			inside, _ := n.ing.admission.Decoded.Usage()
			return inside == 0
		})
	})
}

// A request that is split among many tenants waits only once for rate limit tokens from the leader.
func TestTenantsOfASplitRequestShareAHeartbeat(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		bell := make(chan struct{}, 1)
		b := newBed(t, 1, func(c *Config) {
			c.RequestHeartbeat = func() {
				select {
				case bell <- struct{}{}:
				default:
				}
			}
		})
		n, at := b.nodes[0], now()
		tenants, req := map[string]view.Tenant{tenantID: {Incarnation: 1, Ring: 1, Routed: 1}}, request()
		for k := range 100 {
			tenants[fmt.Sprint(k)] = view.Tenant{Incarnation: uint64(k + 2), Ring: 1, Routed: 1, FutureWindow: time.Minute, Limits: limits.Values{SamplesPerSecond: 10}}
			req.Timeseries = append(req.Timeseries, sampleAt(at, "__name__", "up", "team", fmt.Sprint(k)))
		}
		v := b.view(n, 200, writetest.Table(t, 64, 1, 1, 1, 5), tenants)
		v.SplitLabel = "team"
		n.ing.SetView(v)
		var pool rate.Pool
		n.ing.Rates.SetLeases(nil, nil, time.Now())
		ctx, cancel := context.WithCancel(t.Context())
		var heartbeats sync.WaitGroup
		defer heartbeats.Wait()
		defer cancel()
		heartbeats.Go(func() {
			for {
				select {
				case <-bell:
				case <-ctx.Done():
					return
				}
				asked, at := n.ing.Rates.TokenRequests(), time.Now()
				time.Sleep(10 * time.Millisecond)
				n.ing.Rates.SetLeases(asked, pool.Lease("n1", asked, at), at)
			}
		})
		began := time.Now()
		n.mustPost(req, http.StatusNoContent)
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("100 tenants took %v, and a heartbeat 10ms", took)
		}
	})
}
