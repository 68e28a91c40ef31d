package ring

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTenantOutlookEqualsTryingEveryPairOfNodes(t *testing.T) {
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 0))
		nodes := make([]Node, 4+rng.IntN(6))
		for i := range nodes {
			nodes[i] = Node{Store: Store(i + 1), Weight: 100}
		}
		slots := make([]Slot, 16)
		for i := range slots {
			for _, n := range rng.Perm(len(nodes))[:2+rng.IntN(3)] {
				slots[i].Replicas = slots[i].Replicas.With(Store(n + 1))
			}
			slots[i].Quorum = 2
		}
		table, err := New(slots, nil)
		require.NoError(t, err)
		tenants := make([]TenantLoad, 20)
		for i := range tenants {
			tenants[i] = TenantLoad{ShardsOf(fmt.Sprint(i), 1<<rng.IntN(5), len(slots)), float64(rng.IntN(1000))}
		}
		count := func(match func(Slot) bool) (n int) {
			for _, one := range tenants {
				if slices.ContainsFunc(slots[one.Shards.First:][:one.Shards.Count], match) {
					n++
				}
			}
			return n
		}
		stopped := func(a, b Store) int {
			return count(func(s Slot) bool { return s.Replicas.Without(a).Without(b).Len() < s.Quorum })
		}
		got := TenantOutlookOf(table, nodes, tenants)
		sum, worst, pairs := 0, 0, 0
		for i, a := range nodes {
			require.Equal(t, count(func(s Slot) bool { return s.Replicas.Has(a.Store) }), got.Tenants[a.Store])
			series := 0.0
			for _, one := range tenants {
				for _, s := range slots[one.Shards.First:][:one.Shards.Count] {
					if s.Replicas.Has(a.Store) {
						series += one.Series / float64(one.Shards.Count)
					}
				}
			}
			require.InDelta(t, series, got.Series[a.Store], 1e-6)
			for _, b := range nodes[i+1:] {
				n := stopped(a.Store, b.Store)
				sum, worst, pairs = sum+n, max(worst, n), pairs+1
			}
		}
		require.InDelta(t, float64(sum)/float64(pairs), got.Stopped, 1e-9, "seed %d", seed)
		require.Equal(t, []int{worst, worst}, []int{got.Worst, stopped(got.A, got.B)}, "seed %d", seed)
	}
}
