package ring

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// TestSharedBy uses a table in which one slot moves from store 3 to store 4 at time 1000 and all
// other slots are unchanged.
func TestSharedBy(t *testing.T) {
	slots := make([]Slot, 16)
	for i := range slots {
		slots[i] = Slot{Replicas: SetOf(1, 2, 3), Quorum: 2, Changed: 1, Since: 100}
	}
	table, err := New(slots, nil)
	require.NoError(t, err)
	table, err = table.Apply([]Step{{Slot: 5, Replicas: SetOf(1, 2, 4), Quorum: 2, Base: 1}}, 2, 1000)
	require.NoError(t, err)
	table = table.Close([]EpochKey{{5, 2}}, 3, 1100)

	sharedBy := table.SharedBy
	count := func(a, b Store, p Period) (n int) {
		shared := sharedBy(a, b, p)
		for i := range slots {
			if shared.Has(i) {
				n++
			}
		}
		require.Equal(t, n == 0, shared.Empty())
		return n
	}
	require.Equal(t, 16, count(1, 2, Period{5000, 6000}))
	require.Equal(t, 15, count(1, 3, Period{5000, 6000}))
	require.Equal(t, 16, count(1, 3, Period{1050, 6000}), "the epoch was closed at 1100")
	require.Equal(t, 1, count(1, 4, Period{5000, 6000}))
	require.Equal(t, 0, count(1, 4, Period{500, 900}))
	require.Equal(t, 0, count(3, 4, Period{0, 6000}))

	sharedBy = table.SharedThroughout
	require.Equal(t, 16, count(1, 2, Period{500, 6000}), "neither got nor gave a slot")
	require.Equal(t, 15, count(1, 3, Period{500, 6000}))
	require.Equal(t, 0, count(1, 4, Period{500, 6000}))
	require.Equal(t, 1, count(1, 4, Period{5000, 6000}))
}

func TestAMalformedSetIsRefused(t *testing.T) {
	for _, s := range []SlotSet{{}, {Total: 3, Bits: []byte{1}}, {Total: 16, Bits: []byte{1}}, {Total: 1 << 20, Bits: make([]byte, 1<<17)}, {Total: -8}} {
		_, err := s.SeriesOf("acme")
		require.Error(t, err)
	}
	has, err := SlotSet{Total: 8, Bits: []byte{0xff}}.SeriesOf("acme")
	require.NoError(t, err)
	require.True(t, has(7))
}

func TestSetsOfDifferentTotalsAreCombinedBySeries(t *testing.T) {
	contains := func(s SlotSet, hash uint64) bool {
		has, err := s.SeriesOf("acme")
		require.NoError(t, err)
		return has(hash)
	}
	sets := []SlotSet{{8, []byte{0x35}}, {8, []byte{0xca}}, {32, []byte{0x0f, 0, 0xa1, 0xff}}}
	for _, a := range sets {
		require.Equal(t, a, SlotSet{}.Union(a))
		require.Equal(t, a, a.Without(SlotSet{}))
		require.False(t, a.Full())
		for _, b := range sets {
			for i := range uint64(500) {
				hash := i * 0x9e3779b97f4a7c15
				require.Equal(t, contains(a, hash) || contains(b, hash), contains(a.Union(b), hash))
				require.Equal(t, contains(a, hash) && !contains(b, hash), contains(a.Without(b), hash))
			}
		}
	}
	require.True(t, sets[0].Union(sets[1]).Full())
}
