package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func newPruningCluster(t *testing.T) *history {
	h := newDeletionCluster(t)
	h.do(&clusterpb.RaiseVersion{Version: 8})
	return h
}

func TestPutWithUndeleteRestoresTheTenantOrIsRefused(t *testing.T) {
	h := newPruningCluster(t)
	born := h.state.Tenant("a").GetIncarnation()
	put := &clusterpb.PutTenant{Id: "a", Undelete: true, Spec: &clusterpb.TenantSpec{RetentionMs: new(Day)}}
	h.refused(clusterpb.Refusal_EXISTS, "id", put)
	h.do(&clusterpb.DeleteTenant{Id: "a", Pruned: true})
	h.refused(clusterpb.Refusal_DELETED, "id", &clusterpb.PutTenant{Id: "a", Automatic: true})
	h.do(put)
	back := h.state.TenantByToken(hashOf("t"))
	require.Equal(t, born, back.GetIncarnation())
	require.Nil(t, h.state.Purge("a"))
	require.Nil(t, back.GetSpec().GetLimits())
	require.EqualValues(t, Day, h.state.TenantConfig(back).ConfiguredRetention)
	require.EqualValues(t, 90*Day, h.state.TenantConfig(back).Retention, "the shorter retention is delayed")
	checkSound(t, h.state)

	h.do(&clusterpb.DeleteTenant{Id: "a", Pruned: true})
	h.now += 2 * Day
	h.do(&clusterpb.EndDeletionDelays{})
	require.False(t, h.state.Tombstone("a").GetPruned())
	h.refused(clusterpb.Refusal_NOT_FOUND, "", put)
}

func TestARestoreUndeletesPrunedTenants(t *testing.T) {
	h := newDeletionCluster(t)
	h.do(&clusterpb.RaiseVersion{Version: NewestVersion})
	without := h.state
	h.do(&clusterpb.PutRing{Name: "own", Tenants: []string{"b"}, ReplicationFactor: 1, Slots: 4})
	h.do(&clusterpb.PutTenant{Id: "b", Spec: &clusterpb.TenantSpec{RetentionMs: new(Day)}})
	h.do(putFiles("b", ruleFile("old", 1, 0)))
	with := h.state
	h.do(&clusterpb.PutTenant{Id: "b", Spec: &clusterpb.TenantSpec{RetentionMs: new(9 * Day)}})
	h.do(putFiles("b", ruleFile("new", 1, 0)))
	h.do(Compare(h.state, without, RestoreOptions{Prune: true, NowMs: h.now}).Command(ArchiveHeader{}))

	d := Compare(h.state, with, RestoreOptions{Prune: true, NowMs: h.now})
	require.Contains(t, differenceText(d), "1 tenants get a shorter retention")
	h.do(d.Command(ArchiveHeader{}))
	require.Equal(t, with.Tenant("b").GetIncarnation(), h.state.Tenant("b").GetIncarnation())
	require.Nil(t, h.state.Purge("b"))
	require.Equal(t, ringID(h.state.Ring("own")), h.state.Tenant("b").GetRoute().GetRing())
	require.Empty(t, Compare(h.state, with, RestoreOptions{Prune: true, NowMs: h.now}).Objects)
	checkSound(t, h.state)
}
