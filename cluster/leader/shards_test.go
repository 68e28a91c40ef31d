package leader

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

func TestShardsShrinkOnlyByTheReportsOfAllRespondingMembers(t *testing.T) {
	f := newTestFacts(t, "n2", "n3")
	put := func(id string, shards int64) {
		f.apply(&clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: id, Spec: &clusterpb.TenantSpec{Shards: &shards}}}})
	}
	put("new", state.ShardsAuto)
	put("switched", state.ShardsAll)
	put("switched", state.ShardsAuto)
	report := func(node string, needed map[string]uint32) {
		f.reports(node, func(r *clusterpb.Report) {
			for id, n := range needed {
				r.NeededShards = append(r.NeededShards, &clusterpb.ShardCount{Tenant: id, Route: f.st.Tenant(id).GetRoute().GetFrom(), Shards: n})
			}
		})
	}
	decided := func() map[string]uint32 {
		out := map[string]uint32{}
		for _, c := range neededShards(f.Facts) {
			out[c.GetTenant()] = c.GetShards()
		}
		return out
	}
	report("n1", map[string]uint32{"new": 4, "switched": 1})
	require.Equal(t, map[string]uint32{"new": 4}, decided())
	report("n2", map[string]uint32{"new": 2, "switched": 16})
	f.silent("n3")
	require.Equal(t, map[string]uint32{"new": 4, "switched": 16}, decided())

	f.apply(&clusterpb.Command{Change: &clusterpb.Command_FitShards{FitShards: &clusterpb.FitShards{Tenants: neededShards(f.Facts)}}})
	require.Empty(t, decided(), "the reports are outdated")
}

func putShards(id string, shards int64) *clusterpb.Command {
	return &clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: id, Spec: &clusterpb.TenantSpec{Shards: &shards}}}}
}

// reportShards records a heartbeat in which a member reports the shards that tenant "a" needs.
func (f testFacts) reportShards(node string, shards uint32, replaying bool) {
	f.reports(node, func(r *clusterpb.Report) {
		r.Replaying, r.NeededShards = replaying, []*clusterpb.ShardCount{{Tenant: "a", Route: f.st.Tenant("a").GetRoute().GetFrom(), Shards: shards}}
	})
}

// A member that replays its WALs counts no series, however large the tenant is.
func TestShardsDoNotShrinkWhileMembersReplay(t *testing.T) {
	f := newTestFacts(t, "n2", "n3")
	f.apply(putShards("a", state.ShardsAll))
	f.apply(putShards("a", state.ShardsAuto))
	for _, replaying := range []bool{true, false} {
		for _, m := range f.st.Members() {
			f.reportShards(m.GetName(), 1, replaying)
		}
		require.Equal(t, replaying, len(neededShards(f.Facts)) == 0)
	}
}

func TestATenantDoesNotGrowIntoSlotsWithoutAQuorum(t *testing.T) {
	f := newTestFacts(t, "n2", "n3", "n4", "n5")
	// The tenant's first four shards are on n1, n2 and n3, and all other slots need n4 or n5.
	create := &clusterpb.PutRing{Name: "main", Tenants: []string{"a"}, ReplicationFactor: 3, Slots: 16}
	first := ring.ShardsOf("a", 4, 16).First
	for slot := range 16 {
		nodes := []string{"n1", "n4", "n5"}
		if first <= slot && slot < first+4 {
			nodes = []string{"n1", "n2", "n3"}
		}
		placed := &clusterpb.SlotStep{Slot: uint32(slot), Base: f.st.Revision()}
		for _, name := range nodes {
			placed.Replicas = append(placed.Replicas, f.st.Member(name).GetStore())
		}
		create.Placement = append(create.Placement, placed)
	}
	f.apply(&clusterpb.Command{Change: &clusterpb.Command_PutRing{PutRing: create}})
	f.apply(putShards("a", state.ShardsAuto))
	f.reportShards("n1", 16, false)
	decided := func() uint32 {
		counts := neededShards(f.Facts)
		require.Len(t, counts, 1)
		return counts[0].GetShards()
	}
	f.silent("n4")
	require.EqualValues(t, 16, decided())
	f.silent("n5")
	require.EqualValues(t, 4, decided())

	f.apply(&clusterpb.Command{Change: &clusterpb.Command_FitShards{FitShards: &clusterpb.FitShards{Tenants: neededShards(f.Facts)}}})
	f.reportShards("n1", 16, false)
	require.Empty(t, neededShards(f.Facts))
	f.reports("n5", nil)
	require.EqualValues(t, 16, decided())
}
