package simulate

import (
	"slices"

	"github.com/muster-metrics/muster/ring"
)

// space is the size of the 64-bit key space.
const space = float64(1<<63) * 2

// Layout divides the key space into ranges (arcs) and assigns replicas to each. Store i+1
// corresponds to node i of the input.
type Layout struct {
	ends []uint64 // last key of each key range, ascending; the final entry is the maximum key
	sets []ring.Set
}

// OfSlots returns the layout of a slot table. Each slot covers an equal fraction of the key space.
func OfSlots(sets []ring.Set) Layout {
	l := Layout{sets: sets, ends: make([]uint64, len(sets))}
	if len(sets) == 0 {
		return l
	}
	step := ^uint64(0)/uint64(len(sets)) + 1 // the width of a slot's key range; overflows to 0 for a single slot
	for i := range l.ends {
		l.ends[i] = uint64(i+1)*step - 1
	}
	return l
}

// Distinct counts the distinct replica sets, ignoring the order of stores.
func (l Layout) Distinct() int {
	seen := map[ring.Set]struct{}{}
	for _, s := range l.sets {
		seen[sorted(s)] = struct{}{}
	}
	return len(seen)
}

// sorted returns the set with its stores in ascending order.
func sorted(s ring.Set) ring.Set {
	stores := s.Append(nil)
	slices.Sort(stores)
	return ring.SetOf(stores...)
}

// weight returns the fraction of the key space that key range i covers.
func (l Layout) weight(i int) float64 {
	begin := uint64(0)
	if i > 0 {
		begin = l.ends[i-1] + 1
	}
	return (float64(l.ends[i]-begin) + 1) / space
}

// Moved returns the average number of replicas per series that move to a new node when this layout
// changes to the given one. With three replicas, 3 means that all data moves.
func (l Layout) Moved(to Layout) float64 {
	moved, begin := 0.0, uint64(0)
	for i, j := 0, 0; i < len(l.ends) && j < len(to.ends); {
		end := min(l.ends[i], to.ends[j])
		moved += (float64(end-begin) + 1) / space * float64(newcomers(l.sets[i], to.sets[j]))
		begin = end + 1
		if l.ends[i] == end {
			i++
		}
		if to.ends[j] == end {
			j++
		}
	}
	return moved
}

func newcomers(was, is ring.Set) int {
	n := 0
	for i := range is.Len() {
		if !was.Has(is.At(i)) {
			n++
		}
	}
	return n
}
