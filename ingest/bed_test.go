package ingest

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/prompb"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/ingest/replica"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/ring"
)

const tenantID = "team-a"

// bed is a test cluster of Ingesters connected by real gRPC over in-memory connections. A test can
// run it in testkit.Bubble, where a busy machine does not cause timeouts.
type bed struct {
	t     testing.TB
	nodes []*node
}

// anyStorage wraps a Storage so that a test can replace it before the first write.
type anyStorage struct{ replica.Storage }

type node struct {
	*writetest.Server
	t       testing.TB
	name    string
	store   ring.Store
	storage *promStorage
	stored  *anyStorage // the Ingester's storage; wraps the storage field unless a test replaces it
	ing     *Ingester
	reg     *prometheus.Registry

	mu    sync.Mutex
	conns map[string]*grpc.ClientConn
	bed   *bed
}

// Dial implements peer.Dialer for the node's Ingester.
func (n *node) Dial(_ context.Context, name string) (*grpc.ClientConn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := n.conns[name]; c != nil {
		return c, nil
	}
	for _, o := range n.bed.nodes {
		if o.name == name {
			c, err := o.Connect()
			n.conns[name] = c
			return c, err
		}
	}
	return nil, fmt.Errorf("no node %s", name)
}

func newBed(t testing.TB, n int, change func(*Config)) *bed {
	t.Helper()
	b := &bed{t: t}
	for i := range n {
		nd := &node{
			t: t, name: fmt.Sprintf("n%d", i+1), store: ring.Store(i + 1), storage: newPromStorage(t),
			conns: map[string]*grpc.ClientConn{}, bed: b,
		}
		// Changes of the slot table take effect immediately, and the long quorum timeout keeps
		// writes from failing on a busy machine.
		cfg := Config{PreviousViewWait: -1, QuorumTimeout: time.Minute}
		if change != nil {
			change(&cfg)
		}
		nd.reg = prometheus.NewRegistry()
		nd.stored = &anyStorage{nd.storage}
		nd.ing = New(cfg, nd.stored, nd, nil, nil, nd.reg)
		nd.Server = writetest.NewServer(t, func(s *grpc.Server) { nd.ing.RegisterReplication(s) })
		b.nodes = append(b.nodes, nd)
	}
	t.Cleanup(func() {
		for _, nd := range b.nodes {
			nd.ing.Close()
			for _, c := range nd.conns {
				_ = c.Close()
			}
		}
		for _, nd := range b.nodes {
			nd.Kill()
		}
	})
	return b
}

func (n *node) id() [16]byte { return [16]byte{byte(n.store), 7} }

// view returns the view of node n at a revision. If tenants is nil, there is one tenant, on
// ring 1.
func (b *bed) view(n *node, rev uint64, table *ring.Table, tenants map[string]view.Tenant) *view.View {
	if tenants == nil {
		tenants = map[string]view.Tenant{tenantID: {Incarnation: 1, Ring: 1, Routed: 1, FutureWindow: 10 * time.Minute}}
	}
	r := view.NewRing(1, "default", table)
	return &view.View{
		Revision: rev, SlotsChanged: r.Moved(), Self: n.store,
		Tenant: func(id string) (view.Tenant, bool) { t, ok := tenants[id]; return t, ok },
		Ring: func(id uint64) *view.Ring {
			if id == 1 {
				return r
			}
			return nil
		},
		Store: func(s ring.Store) (view.StoreOwner, bool) {
			if s == 0 || int(s) > len(b.nodes) {
				return view.StoreOwner{}, false
			}
			o := b.nodes[s-1]
			return view.StoreOwner{Node: o.name, ID: o.id()}, true
		},
	}
}

// show gives all nodes a view of the cluster with the given revision and slot table.
func (b *bed) show(rev uint64, table *ring.Table) {
	for _, n := range b.nodes {
		n.ing.SetView(b.view(n, rev, table, nil))
	}
}

// table returns the slot table of the first node.
func (b *bed) table() *ring.Table { return b.nodes[0].ing.fence.Latest().Ring(1).Table }

// now returns the current time in Unix milliseconds, a timestamp that every tenant accepts.
func now() int64 { return time.Now().UnixMilli() }

func encode(t testing.TB, req *prompb.WriteRequest) []byte {
	t.Helper()
	raw, err := req.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	return snappy.Encode(nil, raw)
}

// post sends a remote write request with the headers that Prometheus uses.
func (n *node) post(req *prompb.WriteRequest, change ...func(*http.Request)) *httptest.ResponseRecorder {
	return n.postRaw(encode(n.t, req), change...)
}

func (n *node) postRaw(body []byte, change ...func(*http.Request)) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodPost, "/api/v1/receive", bytes.NewReader(body))
	r.Header.Set("Content-Encoding", "snappy")
	r.Header.Set("Content-Type", "application/x-protobuf")
	r.Header.Set("X-Prometheus-Remote-Write-Version", "0.1.0")
	for _, f := range change {
		f(r)
	}
	w := httptest.NewRecorder()
	n.ing.ServeWrite(w, r, tenantID)
	return w
}

func (n *node) mustPost(req *prompb.WriteRequest, want int) string {
	n.t.Helper()
	w := n.post(req)
	if w.Code != want {
		n.t.Fatalf("%s answered %d, want %d: %s", n.name, w.Code, want, w.Body)
	}
	return w.Body.String()
}
