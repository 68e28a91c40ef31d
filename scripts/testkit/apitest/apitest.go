// Package apitest provides a test cluster for the packages under api: a control state without Raft,
// and members that each have a real TSDB and a gRPC server. It works in a testkit.Bubble and on the
// real clock.
package apitest

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// Cluster is a test cluster: the replicated cluster state, applied without Raft, and the members
// that have been started.
type Cluster struct {
	*statetest.Cluster
	t testing.TB

	mu      sync.Mutex
	nodes   map[string]*Node
	tenants []tsdb.Settings
}

// New returns a cluster with the members n1 to n<members>, none of which has been started. The now
// callback is the clock with which commands are applied to the cluster state.
func New(t testing.TB, now func() time.Time, members int) *Cluster {
	t.Helper()
	c := From(t, statetest.New(t, now, nil))
	for i := 2; i <= members; i++ {
		c.Join(fmt.Sprintf("n%d", i))
	}
	return c
}

// From returns a cluster with the given control state.
func From(t testing.TB, control *statetest.Cluster) *Cluster {
	return &Cluster{Cluster: control, t: t, nodes: map[string]*Node{}}
}

// Start opens a member's TSDB with all tenants added by AddTenant. The node replaces any earlier
// node of that name. cfg.Dir defaults to a temporary directory.
func (c *Cluster) Start(name string, cfg tsdb.Config) *Node {
	c.t.Helper()
	st := c.State()
	store := ring.Store(st.Member(name).GetStore())
	if cfg.Dir == "" {
		cfg.Dir = c.t.TempDir()
	}
	cfg.MinFree = cmp.Or(cfg.MinFree, -1)
	cfg.SlotKey = func(tenant string) func(uint64) uint64 {
		hash := ring.TenantHash(tenant)
		return func(series uint64) uint64 { return uint64(ring.KeyOf(hash, series)) }
	}
	n := &Node{Name: name, ID: [16]byte(st.Store(store).GetId()), Store: store, DB: tsdb.New(cfg), t: c.t}
	c.mu.Lock()
	defer c.mu.Unlock()
	n.DB.SetTenants(c.tenants, nil)
	require.NoError(c.t, n.DB.Open(c.t.Context()))
	c.t.Cleanup(func() { require.NoError(c.t, n.DB.Close()) })
	c.nodes[name] = n
	return n
}

// AddTenant creates a tenant in the control state and in the TSDB of each node.
func (c *Cluster) AddTenant(id string) tsdb.Key {
	c.t.Helper()
	key := tsdb.Key{Tenant: id, Incarnation: c.PutTenant(id)}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tenants = append(c.tenants, tsdb.Settings{Key: key})
	for _, n := range c.nodes {
		n.DB.SetTenants(c.tenants, nil)
	}
	return key
}

// Replicas returns the stores that hold a series according to the current slot table.
func (c *Cluster) Replicas(key tsdb.Key, ls labels.Labels) []ring.Store {
	st := c.State()
	table := st.TableOf(st.Tenant(key.Tenant), st.Tenant(key.Tenant).GetRoute())
	set := table.At(ring.KeyOf(ring.TenantHash(key.Tenant), xxhash.Sum64(tsdb.LabelBytes(ls))).Slot(table.Slots())).Replicas
	stores := make([]ring.Store, set.Len())
	for i := range stores {
		stores[i] = set.At(i)
	}
	return stores
}

// Dial returns the connection to a member.
func (c *Cluster) Dial(_ context.Context, name string) (*grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.nodes[name]
	if n == nil {
		return nil, fmt.Errorf("member %s has not been started", name)
	}
	return n.Conn(), nil
}
