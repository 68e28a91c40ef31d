package leader

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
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
