// Package querytest serves one tenant from a real TSDB through the real query API, without a network, for the tests of
// clients.
package querytest

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// Tenant is the ID of the node's tenant.
const Tenant = "a"

// Now returns the node's time, which does not advance.
func Now() time.Time { return time.Date(2026, 11, 22, 13, 30, 0, 0, time.UTC) }

// A Node is the only member of a cluster. It is not safe for concurrent use.
type Node struct {
	*apitest.Cluster
	// Reads counts the remote reads.
	Reads int
	// Intercept, if set, handles each request and may pass it on.
	Intercept func(w http.ResponseWriter, r *http.Request, next http.Handler)

	t     testing.TB
	dir   string
	key   tsdb.Key
	store *apitest.Node
	api   *prom.API
}

// New starts a node. Its TSDB accepts samples of the last day in any order.
func New(t testing.TB) *Node {
	n := &Node{Cluster: apitest.New(t, Now, 1), t: t, dir: t.TempDir()}
	n.Apply(&clusterpb.PutRing{Name: "main", Tenants: []string{"*"}, ReplicationFactor: 1, Slots: 16})
	n.key = n.AddTenant(Tenant)
	n.start()
	return n
}

func (n *Node) start() {
	deletions := func(key tsdb.Key) deleted.Set { return read.DeletionsOf(n.State(), key) }
	n.store = n.Start("n1", tsdb.Config{Dir: n.dir, Deletions: deletions, Now: Now})
	n.api = prom.New(prom.Config{Self: "n1", Local: read.NewReader(n.store.ID, n.State, n.store.DB, nil), State: n.State, Dial: n.Dial, Now: Now})
}

// Restart closes the TSDB, and replays it.
func (n *Node) Restart() {
	require.NoError(n.t, n.store.DB.Close())
	n.start()
}

// Write stores samples.
func (n *Node) Write(series ...apitest.Series) { n.store.Write(n.key, series...) }

// WriteBlock stores histograms without validating them.
func (n *Node) WriteBlock(s apitest.Series) { n.store.WriteBlock(n.key, s) }

// Delete makes a pending deletion of the series with a label, and returns a function that undoes it.
func (n *Node) Delete(name, value string, mint, maxt int64) (undo func()) {
	selector := &clusterpb.SeriesSelector{Matchers: []*clusterpb.SeriesMatcher{{Name: name, Value: value}}}
	n.Apply(&clusterpb.DeleteSeries{Tenant: Tenant, StartMs: mint, EndMs: maxt, Selectors: []*clusterpb.SeriesSelector{selector}})
	id := n.State().Revision()
	return func() {
		n.Apply(&clusterpb.ChangeDeletion{Tenant: Tenant, Id: id, Action: clusterpb.ChangeDeletion_UNDO})
	}
}

// Client returns a client with the tenant's rights.
func (n *Node) Client() *remote.Client {
	return &remote.Client{Send: n.send, Refusal: func(status int, body []byte) error { return fmt.Errorf("status %d: %s", status, body) }}
}

func (n *Node) send(ctx context.Context, path string, query url.Values, body []byte) (*http.Response, error) {
	method := http.MethodGet
	if body != nil {
		method = http.MethodPost
		n.Reads++
	}
	r := httptest.NewRequestWithContext(ctx, method, path+"?"+query.Encode(), bytes.NewReader(body))
	r.Header.Set(prom.CopyHeader, "true")
	w := httptest.NewRecorder()
	serve := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.api.ServeTenant(w, r, Tenant) })
	if n.Intercept != nil {
		n.Intercept(w, r, serve)
	} else {
		serve(w, r)
	}
	return w.Result(), ctx.Err()
}
