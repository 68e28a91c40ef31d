package tenantdata

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
)

// fakeData stands in for the TSDB.
type fakeData struct {
	keys, removed []tsdb.Key
}

func (d *fakeData) Keys() []tsdb.Key            { return d.keys }
func (d *fakeData) OnDisk() ([]tsdb.Key, error) { return d.keys, nil }
func (d *fakeData) Path(k tsdb.Key) string      { return k.Tenant }
func (d *fakeData) SetTenants(_ []tsdb.Settings, gone []tsdb.Key) {
	d.removed = append(d.removed, gone...)
}

// fakeCluster wraps a test control state and runs a test-supplied function when Barrier is called.
type fakeCluster struct {
	*statetest.Cluster
	leader  string
	barrier func() error
}

func newCluster(t *testing.T) *fakeCluster {
	c := &fakeCluster{Cluster: statetest.New(t, time.Now, nil), leader: "n1", barrier: func() error { return nil }}
	return c
}

func (c *fakeCluster) Leader() (string, bool)                  { return c.leader, c.leader != "" }
func (c *fakeCluster) Barrier(context.Context) (uint64, error) { return 0, c.barrier() }
func (c *fakeCluster) create(id string) tsdb.Key {
	return tsdb.Key{Tenant: id, Incarnation: c.PutTenant(id)}
}
func (c *fakeCluster) deleteNow(id string) { c.Apply(&clusterpb.DeleteTenant{Id: id, Now: true}) }

func TestDataIsRemovedOnlyAfterAPermanentDeletion(t *testing.T) {
	for name, keys := range map[string]state.ChangedKeys{"one tenant": {Tenants: []string{"a"}}, "all tenants": {AllTenants: true}} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			old := c.State()
			changes := func() ([]tsdb.Settings, []tsdb.Key) {
				defer func() { old = c.State() }()
				return Changes(consensus.Change{Old: old, New: c.State(), Keys: keys})
			}
			first := c.create("a")
			set, gone := changes()
			require.Len(t, set, 1)
			require.Equal(t, first, set[0].Key)
			require.False(t, set[0].Deleted)
			require.Empty(t, gone)

			c.Apply(&clusterpb.DeleteTenant{Id: "a"})
			set, gone = changes()
			require.True(t, set[0].Deleted)
			require.Empty(t, gone, "the data is kept during the deletion delay")

			c.deleteNow("a")
			second := c.create("a")
			set, gone = changes()
			require.Equal(t, second, set[0].Key)
			require.Equal(t, []tsdb.Key{first}, gone)
		})
	}
}

func TestLeftoverDirectoriesOfDeletedTenantsAreRemoved(t *testing.T) {
	c := newCluster(t)
	live, restorable, deleted, replaced := c.create("live"), c.create("restorable"), c.create("deleted"), c.create("replaced")
	c.Apply(&clusterpb.DeleteTenant{Id: "restorable"})
	c.deleteNow("deleted")
	c.deleteNow("replaced")
	data := &fakeData{keys: []tsdb.Key{
		live, restorable, deleted, replaced, c.create("replaced"),
		{Tenant: "unknown", Incarnation: 2},
		{Tenant: "deleted", Incarnation: 1000},
		{Tenant: "live", Incarnation: 1000},
	}}
	RemoveDeleted(data, c.State, slog.New(slog.DiscardHandler))
	require.Equal(t, []tsdb.Key{deleted, replaced}, data.removed)
}

func TestATenantThatARecoveryLostKeepsItsData(t *testing.T) {
	c := newCluster(t)
	survivor := c.State()
	lost := c.create("a")
	st, res := survivor.Apply(survivor.Revision()+1000, statetest.Command(&clusterpb.RecoverCluster{Node: "n1", Known: survivor.Revision()}))
	require.Nil(t, res.Refusal)
	_, gone := Changes(consensus.Change{Old: c.State(), New: st, Keys: state.AllChanged})
	require.Empty(t, gone)

	recovered := statetest.From(t, time.Now, st)
	recovered.PutTenant("a")
	data := &fakeData{keys: []tsdb.Key{lost}}
	RemoveDeleted(data, recovered.State, slog.New(slog.DiscardHandler))
	require.Empty(t, data.removed)
}

func TestAnUploadNeedsACurrentControlState(t *testing.T) {
	c := newCluster(t)
	source := layout.Source{Tenant: "a", Incarnation: c.PutTenant("a")}
	require.NoError(t, ConfirmUpload(t.Context(), c, source))
	c.leader = ""
	require.ErrorIs(t, ConfirmUpload(t.Context(), c, source), consensus.ErrNoLeader)
	c.leader, c.barrier = "n1", func() error { return context.DeadlineExceeded }
	require.ErrorIs(t, ConfirmUpload(t.Context(), c, source), context.DeadlineExceeded)
	c.barrier = func() error { c.deleteNow("a"); return nil } // catching up with the leader reveals a tenant deletion that this node had missed
	require.ErrorContains(t, ConfirmUpload(t.Context(), c, source), "the tenant was deleted")
}

func TestARecreatedTenantUploadsAfterThePurge(t *testing.T) {
	c := newCluster(t)
	old := c.PutTenant("a")
	c.deleteNow("a")
	source := layout.Source{Tenant: "a", Incarnation: c.PutTenant("a")}
	require.ErrorContains(t, ConfirmUpload(t.Context(), c, source), "must be marked")
	c.Apply(&clusterpb.ReportPurge{Tenant: "a", Through: old, Done: true})
	require.NoError(t, ConfirmUpload(t.Context(), c, source))
}

func TestSourcesAreTheTenantsWithData(t *testing.T) {
	c := newCluster(t)
	c.Join("n2")
	live, restorable, deleted, replaced := c.create("live"), c.create("restorable"), c.create("deleted"), c.create("replaced")
	c.Apply(&clusterpb.DeleteTenant{Id: "restorable"})
	c.deleteNow("deleted")
	c.deleteNow("replaced")
	c.create("replaced")
	data := &fakeData{keys: []tsdb.Key{live, restorable, deleted, replaced}}
	sources := Sources(c.State(), data)
	require.Len(t, sources, 2)
	tenant, replica := c.State().Settings().GetTenantLabel(), c.State().Settings().GetReplicaLabel()
	require.Equal(t, map[string]string{tenant: "live", replica: c.State().Cluster().GetId()}, sources[0].Labels.Map())
	require.Equal(t, "restorable", sources[1].Tenant)
}

func TestUploadsFollowTheIncarnation(t *testing.T) {
	c := newCluster(t)
	source := layout.Source{Tenant: "a", Incarnation: c.PutTenant("a")}
	c.Apply(&clusterpb.DeleteTenant{Id: "a"})
	require.NoError(t, ConfirmUpload(t.Context(), c, source), "the tenant can still be restored")
	c.create("a")
	require.ErrorContains(t, ConfirmUpload(t.Context(), c, source), "the tenant was deleted")
}
