package ingest

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// autoCreateNode is a node on which writes create tenants. It records the names of the created tenants.
type autoCreateNode struct {
	*node
	mu    sync.Mutex
	names []string
}

func newAutoCreateNode(t *testing.T, splitLabel string) *autoCreateNode {
	b := newBed(t, 1, nil)
	f := &autoCreateNode{node: b.nodes[0]}
	tenants := map[string]view.Tenant{}
	v := *b.view(f.node, 10, writetest.Table(t, 64, 1, 1, 1, 5), tenants)
	v.AutoCreate, v.SplitLabel = true, splitLabel
	like := view.Tenant{Ring: 1, OutOfOrderWindow: time.Hour, FutureWindow: 10 * time.Minute}
	v.NewTenant = func(string) view.Tenant { return like }
	v.Tenant = func(id string) (view.Tenant, bool) {
		f.mu.Lock()
		defer f.mu.Unlock()
		t := like
		t.Incarnation, t.Routed = 1, 1
		return t, slices.Contains(f.names, id)
	}
	f.ing.SetView(&v)
	f.ing.ensure = ensurer(func(_ context.Context, id string) error {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.names = append(f.names, id)
		return nil
	})
	return f
}

// created checks which tenants were created so far.
func (f *autoCreateNode) created(want ...string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	slices.Sort(f.names)
	if !slices.Equal(f.names, want) {
		f.t.Fatalf("tenants %q, want %q", f.names, want)
	}
}

// Requests without storable samples must not count against the tenant limit.
func TestTenantIsCreatedOnlyForStorableSamples(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newAutoCreateNode(t, "")
		old := now() - 2*time.Hour.Milliseconds()
		if w := f.post(writetest.Samples(1, now(), 1), func(r *http.Request) { r.Header.Set("Content-Type", "text/plain") }); w.Code != http.StatusUnsupportedMediaType {
			t.Errorf("%d: %s", w.Code, w.Body)
		}
		if w := f.postRaw([]byte("no snappy at all")); w.Code != http.StatusBadRequest {
			t.Errorf("%d: %s", w.Code, w.Body)
		}
		if text := f.mustPost(writetest.Samples(3, old, 1), http.StatusBadRequest); !strings.Contains(text, "3 of 3 samples refused for good, 0 stored") {
			t.Error(text)
		}
		f.mustPost(request(), http.StatusNoContent)
		f.mustPost(&prompb.WriteRequest{Metadata: []prompb.MetricMetadata{{MetricFamilyName: "up", Type: prompb.MetricMetadata_GAUGE}}}, http.StatusNoContent)
		f.created()
		both := request(writetest.Samples(1, old, 1).Timeseries[0], sampleAt(now(), "__name__", "up"))
		f.mustPost(both, http.StatusBadRequest)
		f.created(tenantID)
		f.has(tenantID, `{__name__="up"}`)
	})
}

// When a request is split by a tenant label, each tenant is created only if it has samples to store.
// That includes the tenant that sent the request.
func TestSplitCreatesTenantsOnlyForStorableSamples(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newAutoCreateNode(t, "team")
		old := now() - 2*time.Hour.Milliseconds()
		text := f.mustPost(request(sampleAt(old, "__name__", "up", "team", "late"), sampleAt(now(), "__name__", "up", "team", "a")), http.StatusBadRequest)
		if !strings.Contains(text, "1 of 2 samples refused for good, 1 stored") || !strings.Contains(text, `tenant "late": older than out_of_order_window`) {
			t.Error(text)
		}
		f.created("a")
		f.has("a", `{__name__="up"}`)
		f.mustPost(request(sampleAt(old, "__name__", "up")), http.StatusBadRequest)
		f.created("a")
		f.mustPost(request(sampleAt(now(), "__name__", "up")), http.StatusNoContent)
		f.created("a", tenantID)
	})
}

func TestThanosRouterCreatesTenantsOnlyForStorableSamples(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newAutoCreateNode(t, "")
		c := f.router(nil)
		if _, err := c.RemoteWrite(t.Context(), several(tuple("late", forwarded("up", 1)), tuple("a", forwarded("up", now())))); err == nil {
			t.Error("a sample of 1970 is taken")
		}
		f.created("a")
	})
}

func TestOTLPCreatesTenantsOnlyForStorableSamples(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newAutoCreateNode(t, "")
		for _, body := range []string{`{}`, `{"resourceMetrics":[]}`, `no JSON`} {
			f.export([]byte(body), func(r *http.Request) { r.Header.Set("Content-Type", mediaJSON) })
		}
		f.created()
	})
}
