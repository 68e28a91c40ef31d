package simulate

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAThousandTenantsOfMixedSizesLoadThirtyNodesEvenly(t *testing.T) {
	for _, first := range []int{30, 3} { // a table planned for all nodes at once, and one that grew node by node
		in := Input{Nodes: make([]Node, first), Add: 30 - first, RF: 3, Quorum: 2, Slots: 4096, Series: 10e6, Tenants: 1000, Zipf: 1, Shards: AutoShards}
		for i := range in.Nodes {
			in.Nodes[i].Zone = i % 3
		}
		var p placed
		for step, nodes := 0, in.Nodes; step <= in.Add; step++ {
			sets, err := Slots(p.sets, nodes, in.RF, in.Slots)
			require.NoError(t, err)
			p = (placed{nodes, sets})
			if step < in.Add {
				nodes = in.next(nodes, step)
			}
		}
		table, err := in.tableOf(p)
		require.NoError(t, err)
		all, err := in.spread(p, in.tenantLoads(table, AllShards))
		require.NoError(t, err)
		require.InDelta(t, 1000, all.MeanTenants, 0)
		for in.Seed = range 10 {
			auto, err := in.spread(p, in.tenantLoads(table, AutoShards))
			require.NoError(t, err)
			require.InDelta(t, 1, auto.Balance.Least, 0.2, "seed %d", in.Seed)
			require.InDelta(t, 1, auto.Balance.Most, 0.2, "seed %d", in.Seed)
			require.Less(t, auto.MeanTenants, 300.0)
			require.Less(t, auto.Stopped, all.Stopped/10)
		}
	}
}

func TestTenantsLoadNodesOfUnequalWeightsEvenly(t *testing.T) {
	in := Input{Nodes: make([]Node, 12), RF: 2, Quorum: 2, Slots: 4096, Series: 10e6, Tenants: 100, Zipf: 1, Shards: AutoShards}
	for i := range in.Nodes {
		in.Nodes[i] = Node{Zone: i % 3, Weight: 100}
		if i%2 == 1 {
			in.Nodes[i].Weight = 200
		}
	}
	sets, err := Slots(nil, in.Nodes, in.RF, in.Slots)
	require.NoError(t, err)
	for in.Seed = range 5 {
		all, err := in.shardings(placed{in.Nodes, sets}, placed{in.Nodes, sets})
		require.NoError(t, err)
		require.InDelta(t, 1, all[0].Before.Balance.Least, 0.15, "seed %d", in.Seed)
		require.InDelta(t, 1, all[0].Before.Balance.Most, 0.1, "seed %d", in.Seed)
	}
}

func TestALargeTenantLoadsItsNodesEvenlyAndASmallTenantStaysOnThree(t *testing.T) {
	for _, nodes := range []int{3, 5, 9} {
		in := Input{Nodes: make([]Node, nodes), RF: 3, Quorum: 2, Slots: 4096, Tenants: 1, Zipf: 1}
		sets, err := Slots(nil, in.Nodes, in.RF, in.Slots)
		require.NoError(t, err)
		p := placed{in.Nodes, sets}
		table, err := in.tableOf(p)
		require.NoError(t, err)
		for in.Seed = range 20 {
			in.Series = 100_000
			large, err := in.spread(p, in.tenantLoads(table, AutoShards))
			require.NoError(t, err)
			require.InDelta(t, 1, large.Balance.Least, 0.08, "%d nodes, seed %d", nodes, in.Seed)
			require.InDelta(t, 1, large.Balance.Most, 0.08, "%d nodes, seed %d", nodes, in.Seed)
			in.Series = 2500
			require.Equal(t, 1, in.tenantLoads(table, AutoShards)[0].Shards.Count)
		}
	}
}
