package ring

import (
	"math"
	"slices"
)

// SeriesPerShard is the number of active series that each shard of a tenant with automatic shards
// may have before their number doubles.
const SeriesPerShard = 2500

// ShardsFor returns the number of shards that a tenant with the given number of series needs on a
// ring with the given number of slots.
func ShardsFor(series float64, slots int) int {
	n := 1
	for n < slots && series > float64(n)*SeriesPerShard {
		n *= 2
	}
	return n
}

// A tenant's load is even if no store differs from its share by more than this fraction, or by this number of
// series if that is more.
const unevenFraction, unevenSeries = 0.05, SeriesPerShard

// dueShards is the share of a tenant's shards from which a store counts as reached, even if it has none. With
// unequal weights, long ranges of slots lack the small stores, which would otherwise only ever lose series.
const dueShards = 3

// EvenShards returns the number of all slots if the given number of shards would already put a tenant on
// every store, but load them unevenly. Otherwise it returns count. Any step in between would move series
// again without keeping the tenant off a store.
func (t *Table) EvenShards(tenant string, count int, series float64) int {
	if count <= 0 || count >= len(t.slots) {
		return count
	}
	shards := ShardsOf(tenant, count, len(t.slots))
	own, all := countByStore(t.slots[shards.First:shards.First+count]), t.slotCounts()
	for store, slots := range all {
		if own[store] == 0 && count*slots < dueShards*len(t.slots) {
			return count
		}
	}
	for store, slots := range all {
		share := series * float64(slots) / float64(len(t.slots))
		if math.Abs(series*float64(own[store])/float64(count)-share) > max(unevenFraction*share, unevenSeries) {
			return len(t.slots)
		}
	}
	return count
}

// StoreCount returns the number of stores that hold a slot.
func (t *Table) StoreCount() int { return len(t.slotCounts()) }

func countByStore(slots []Slot) map[Store]int {
	counts := map[Store]int{}
	for i := range slots {
		for j := range slots[i].Replicas.Len() {
			counts[slots[i].Replicas.At(j)]++
		}
	}
	return counts
}

// Shards is the range of consecutive slots that a tenant's series use. Count is a power of two, and
// First is a multiple of it.
//
// The low bits of a series' slot come from its Key, and the high bits from the tenant's hash.
// Doubling Count takes one more bit from the Key, so half of the series keep their slot. With all
// slots, the tenant's hash plays no part.
type Shards struct{ First, Count int }

// ShardsOf returns the slots of a tenant with the given number of shards, which must be a power of
// two. A count of 0, or one that exceeds the ring's slots, selects all slots.
func ShardsOf(tenant string, count, slots int) Shards {
	if count <= 0 || count >= slots {
		return Shards{0, slots}
	}
	return Shards{Key(TenantHash(tenant)).Slot(slots) &^ (count - 1), count}
}

// For returns a tenant's view of the table: a table with only its shards and their epochs, in which
// Key.Slot selects a series' shard. Slot i of the result, also in its spans, is slot Shards().First+i
// of the ring. The result is for reading only. Equal shards give the same pointer, and all slots give t.
func (t *Table) For(tenant string, count int) *Table {
	if t == nil || count <= 0 || count >= len(t.slots) {
		return t
	}
	return t.part(partKey{Shards: ShardsOf(tenant, count, len(t.slots))})
}

// Since returns a result of For without the epochs that ended at or before a revision. Writes under
// a route that starts at that revision use a table in which they have ended, so their replicas have
// none of the route's samples. A ring's whole table is returned unchanged.
func (t *Table) Since(revision uint64) *Table {
	if t == nil {
		return nil
	}
	n, _ := slices.BinarySearch(t.ends, revision+1)
	if n == 0 {
		return t
	}
	return t.part(partKey{Shards{0, len(t.slots)}, t.ends[n-1]})
}

// partKey selects some slots of a table, and their epochs that ended after a revision.
type partKey struct {
	Shards
	after uint64
}

func (t *Table) part(k partKey) *Table {
	cached, ok := t.parts.Load(k)
	if !ok {
		p, ends := past{slots: make([][]Epoch, k.Count)}, []uint64(nil)
		for i := range p.slots {
			for _, e := range t.past.slots[k.First+i] {
				e.Slot = i
				if e.To > k.after {
					p.add(e)
					ends = append(ends, e.To)
				}
			}
		}
		slices.Sort(ends)
		part := newTable(t.slots[k.First:k.First+k.Count], p, 0)
		part.first, part.ends = t.first+k.First, slices.Compact(ends)
		cached, _ = t.parts.LoadOrStore(k, part)
	}
	part, _ := cached.(*Table)
	return part
}

// Shards returns the slots of the ring that the table consists of; see For.
func (t *Table) Shards() Shards { return Shards{t.first, len(t.slots)} }

// InRing converts numbers of shards to the ring's slot numbers.
func (s Shards) InRing(shards []int) []int {
	if s.First == 0 {
		return shards
	}
	slots := make([]int, len(shards))
	for i, shard := range shards {
		slots[i] = s.First + shard
	}
	return slots
}

// Of returns the shards that are among the given slots of the ring, which must be sorted.
func (s Shards) Of(slots []int) (shards []int) {
	first, _ := slices.BinarySearch(slots, s.First)
	end, _ := slices.BinarySearch(slots, s.First+s.Count)
	for _, slot := range slots[first:end] {
		shards = append(shards, slot-s.First)
	}
	return shards
}
