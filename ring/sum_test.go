package ring

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// TestTheSumIsOfWhatThereIs checks that the incrementally updated hash equals the hash of a table
// rebuilt from the same slots and epochs.
func TestTheSumIsOfWhatThereIs(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	tab, err := Empty(16, 2, 1, 1000)
	if err != nil {
		t.Fatal(err)
	}
	seen := map[uint64]bool{}
	for rev := uint64(2); rev < 300; rev++ {
		before := tab.Sum()
		switch slot := random.IntN(16); {
		case rev%5 == 0:
			keys := []EpochKey{}
			for _, e := range tab.Open() {
				keys = append(keys, EpochKey{e.Slot, e.To})
			}
			tab = tab.Close(keys, rev, int64(rev)*1000)
		case rev%17 == 0:
			tab = tab.Expire(int64(rev-20) * 1000)
		default:
			first := Store(random.IntN(5) + 1)
			tab, err = tab.Apply([]Step{{Slot: slot, Replicas: SetOf(first, first%5+1), Quorum: 2, Base: tab.Slot(slot).Changed}}, rev, int64(rev)*1000)
			if err != nil {
				t.Fatal(err)
			}
		}
		again, err := New(append([]Slot(nil), tab.slots...), slices.Collect(tab.Past()))
		if err != nil {
			t.Fatal(err)
		}
		if tab.Sum() != again.Sum() {
			t.Fatalf("revision %d: the sum was kept as %x, a new table has %x", rev, tab.Sum(), again.Sum())
		}
		if tab.Sum() != before && seen[tab.Sum()] {
			t.Fatalf("revision %d: another table had the sum %x", rev, tab.Sum())
		}
		seen[tab.Sum()] = true
	}
	if len(seen) < 200 {
		t.Errorf("%d sums of 300 revisions", len(seen))
	}
}
