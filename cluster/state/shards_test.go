package state

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func withShards(n int64) *clusterpb.TenantSpec { return &clusterpb.TenantSpec{Shards: &n} }

func (h *history) fit(tenant string, shards uint32) {
	h.t.Helper()
	h.do(&clusterpb.FitShards{Tenants: []*clusterpb.ShardCount{{Tenant: tenant, Route: h.state.Tenant(tenant).GetRoute().GetFrom(), Shards: shards}}})
}

// shardsOver returns the number of shards of each of a tenant's routes, oldest first.
func (h *history) shardsOver(tenant string) (all []uint32) {
	t := h.state.Tenant(tenant)
	for _, r := range append(slices.Clone(t.GetPastRoutes()), t.GetRoute()) {
		all = append(all, r.GetShards())
	}
	return all
}

func TestAutomaticShardsStartAtOneAndOnlyGrow(t *testing.T) {
	h, first := newHistory(t), initCommand("n1", 1)
	first.ClusterVersion, first.AutoShards = NewestVersion, true
	h.do(first)
	h.do(&clusterpb.PutTenant{Id: "a"})
	created := h.state.Tenant("a")
	h.fit("a", 4)
	h.fit("a", 2)
	h.fit("a", 5)
	h.do(&clusterpb.FitShards{Tenants: []*clusterpb.ShardCount{{Tenant: "a", Route: created.GetRoute().GetFrom(), Shards: 8}, {Tenant: "unknown", Shards: 8}}})
	require.Equal(t, []uint32{1, 4}, h.shardsOver("a"))
	require.Equal(t, created.GetVersion(), h.state.Tenant("a").GetVersion())
	require.True(t, HasOpenRoute(h.state.Tenant("a")))

	h.do(&clusterpb.PutTenant{Id: "a", Spec: withShards(2)})
	h.fit("a", 8)
	require.Equal(t, []uint32{1, 4, 2}, h.shardsOver("a"), "an operator's number is fixed")
	came, moved := ArrivalOnRing(h.state.Tenant("a"))
	require.Equal(t, created.GetCreatedMs(), came)
	require.False(t, moved)
}

func TestTenantsOfAnUpgradedClusterKeepAllSlotsUntilTheyAreSwitched(t *testing.T) {
	h := newCluster(t, 1, 2)
	h.do(&clusterpb.PutTenant{Id: "old"})
	h.do(&clusterpb.RaiseVersion{Version: NewestVersion})
	h.do(&clusterpb.PutTenant{Id: "own", Spec: withShards(ShardsAll)})
	h.do(&clusterpb.PutTenant{Id: "deleted"})
	h.do(&clusterpb.DeleteTenant{Id: "deleted"})
	h.fit("old", 1)
	require.Equal(t, []uint32{0}, h.shardsOver("old"))

	setDefault := func(n int64) {
		settings := proto.CloneOf(h.state.Settings())
		settings.TenantDefaults = withShards(n)
		h.do(&clusterpb.PutSettings{Settings: settings})
	}
	setDefault(ShardsAuto)
	require.True(t, h.state.AwaitsShards(h.state.Tenant("old")))
	require.Equal(t, []uint32{0}, h.shardsOver("old"), "the tenant may be large")
	h.fit("old", 2)
	h.fit("old", 1)
	setDefault(4)
	h.do(&clusterpb.UndeleteTenant{Id: "deleted"})
	require.Equal(t, []uint32{0, 2, 4}, h.shardsOver("old"))
	require.Equal(t, []uint32{0, 4}, h.shardsOver("deleted"))
	require.Equal(t, []uint32{0}, h.shardsOver("own"))

	h.do(&clusterpb.PutRing{Name: "other", Tenants: []string{"old"}, ReplicationFactor: 1, Slots: 2})
	old := h.state.Tenant("old")
	require.Equal(t, []uint32{0, 2, 4, 4}, h.shardsOver("old"))
	require.Same(t, h.state.Ring("other").Table, h.state.TableOf(old, old.GetRoute()), "the ring has fewer slots")
}

func TestWrongAndEndlessChangesOfShardsAreRefused(t *testing.T) {
	h := newCluster(t, 1, 1)
	for _, n := range []int64{-2, 3, 1 << 17, 1 << 32} {
		h.refused(clusterpb.Refusal_INVALID, "shards", &clusterpb.PutTenant{Id: "a", Spec: withShards(n)})
	}
	for _, text := range []string{"", "0", "-1", "3", "Auto", "1.0", "131072"} {
		_, err := ParseShards(text)
		require.ErrorContains(t, err, "power of two", text)
	}
	h.fill(maxPastRoutes+1, func(i int) proto.Message { return &clusterpb.PutTenant{Id: "a", Spec: withShards(int64(1 + i%2))} })
	h.refused(clusterpb.Refusal_LIMIT, "shards", &clusterpb.PutTenant{Id: "a", Spec: withShards(4)})
	h.do(&clusterpb.PutTenant{Id: "a", Spec: withShards(1)})
}
