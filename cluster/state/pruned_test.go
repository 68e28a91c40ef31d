package state

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func newPruningCluster(t *testing.T) *history {
	h := newDeletionCluster(t)
	h.do(&clusterpb.RaiseVersion{Version: uint32(PrunedTenants)})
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

func TestARestoreUndeletesPrunedTenantsFromVersion8(t *testing.T) {
	for _, version := range []uint32{7, 8} {
		h := newDeletionCluster(t)
		h.do(&clusterpb.RaiseVersion{Version: version})
		without := h.state
		h.do(&clusterpb.PutRing{Name: "own", Tenants: []string{"b"}, ReplicationFactor: 1, Slots: 4})
		h.do(&clusterpb.PutTenant{Id: "b", Spec: &clusterpb.TenantSpec{RetentionMs: new(Day)}})
		h.do(putFiles("b", ruleFile("old", 1, 0)))
		with := h.state
		h.do(&clusterpb.PutTenant{Id: "b", Spec: &clusterpb.TenantSpec{RetentionMs: new(9 * Day)}})
		h.do(putFiles("b", ruleFile("new", 1, 0)))
		h.do(Compare(h.state, without, RestoreOptions{Prune: true, NowMs: h.now}).Command(ArchiveHeader{}))

		undeleted := version == 8
		d := Compare(h.state, with, RestoreOptions{Prune: true, NowMs: h.now})
		require.Equal(t, undeleted, strings.Contains(differenceText(d), "1 tenants get a shorter retention"))
		h.do(d.Command(ArchiveHeader{}))
		require.Equal(t, undeleted, h.state.Tenant("b").GetIncarnation() == with.Tenant("b").GetIncarnation())
		require.Equal(t, undeleted, h.state.Purge("b") == nil)
		require.Equal(t, ringID(h.state.Ring("own")), h.state.Tenant("b").GetRoute().GetRing())
		require.Empty(t, Compare(h.state, with, RestoreOptions{Prune: true, NowMs: h.now}).Objects)
		checkSound(t, h.state)
	}
}

func TestTheFieldsForPrunedTenantsNeedVersion8(t *testing.T) {
	older := newDeletionCluster(t)
	older.do(&clusterpb.RaiseVersion{Version: 7})
	for _, cmd := range []*clusterpb.Command{
		{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Undelete: true}}},
		{Change: &clusterpb.Command_DeleteTenant{DeleteTenant: &clusterpb.DeleteTenant{Pruned: true}}},
		{Change: &clusterpb.Command_RestoreState{RestoreState: &clusterpb.RestoreState{Tenants: []*clusterpb.RestoredTenant{{Pruned: true}}}}},
	} {
		require.NotNil(t, CheckFeatures(older.state, cmd))
		require.Nil(t, CheckFeatures(newPruningCluster(t).state, cmd))
	}
}
