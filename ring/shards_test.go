package ring

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func slotOf(tenant string, labels uint64, count, slots int) int {
	s := ShardsOf(tenant, count, slots)
	return s.First + KeyOf(TenantHash(tenant), labels).Slot(s.Count)
}

func TestDoublingTheShardsKeepsHalfOfTheSeriesInPlace(t *testing.T) {
	const slots, series = 256, 4000
	for count := 1; count < slots; count *= 2 {
		kept, used := 0, map[int]bool{}
		for labels := range uint64(series) {
			before := slotOf("team-a", labels, count, slots)
			used[before] = true
			if before == slotOf("team-a", labels, 2*count, slots) {
				kept++
			}
		}
		require.Len(t, used, count)
		require.InDelta(t, series/2, kept, series/20, "%d shards", count)
	}
}

// Stored samples depend on this mapping, so it must be the same in every release.
func TestTheSlotsOfATenantAreFixed(t *testing.T) {
	require.Equal(t, Shards{1075, 1}, ShardsOf("team-a", 1, 4096))
	require.Equal(t, Shards{1024, 64}, ShardsOf("team-a", 64, 4096))
	for _, all := range []int{0, 4096, 8192} {
		require.Equal(t, Shards{0, 4096}, ShardsOf("team-a", all, 4096))
	}
	for series, want := range map[float64]int{0: 1, SeriesPerShard: 1, SeriesPerShard + 1: 2, 1e6: 512, 1e9: 4096} {
		require.Equal(t, want, ShardsFor(series, 4096), "%g series", series)
	}
}

func TestATenantsTableHasOnlyItsSlotsAndTheirEpochs(t *testing.T) {
	slots := make([]Slot, 16)
	for i := range slots {
		slots[i] = Slot{Replicas: SetOf(Store(i + 1)), Quorum: 1, Changed: 1}
	}
	whole, err := New(slots, nil)
	require.NoError(t, err)
	own := ShardsOf("a", 2, 16)
	second, other := own.First+1, (own.First+2)%16
	whole, err = whole.Apply([]Step{{Slot: second, Replicas: SetOf(20), Quorum: 1, Base: 1}, {Slot: other, Replicas: SetOf(21), Quorum: 1, Base: 1}}, 2, 1000)
	require.NoError(t, err)

	part, always := whole.For("a", 2), Period{0, 2000}
	require.Same(t, part, whole.For("a", 2))
	require.Same(t, whole, whole.For("a", 0))
	require.Equal(t, []Store{Store(own.First + 1), Store(second + 1), 20}, part.Stores(always, FixedReach(0)))
	missing := part.Complete(always, FixedReach(0), func(s Store, _ Period) bool { return s == 20 || s == Store(own.First+1) })
	require.Len(t, missing, 1)
	require.Equal(t, []int{1}, missing[0].Slots)
	require.Equal(t, []int{second}, part.Shards().InRing(missing[0].Slots))
	require.Equal(t, []int{1}, part.Shards().Of([]int{second, own.First + 2}))
	require.Same(t, part, part.Since(1))
	require.Same(t, part.Since(2), part.Since(9))
	require.Equal(t, own, part.Since(2).Shards())
	require.Equal(t, []Store{Store(own.First + 1), 20}, part.Since(2).Stores(always, FixedReach(0)))
	require.Len(t, whole.Open(), 2, "the ring's table is unchanged")
	require.Contains(t, []int{whole.Open()[0].Slot, whole.Open()[1].Slot}, second)
}
