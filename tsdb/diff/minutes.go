package diff

import (
	"iter"
	"math"
	"slices"
)

// minute is the length of a minute in milliseconds.
const minute = 60_000

// Minutes is a set of Unix minutes (minutes since the Unix epoch) within a short time range.
type Minutes struct {
	first int64 // first Unix minute in the set
	has   []bool
}

// MinuteOf converts a timestamp in milliseconds to minutes since the Unix epoch.
func MinuteOf(t int64) int64 {
	if t < 0 {
		return -((-t + minute - 1) / minute)
	}
	return t / minute
}

// NewMinutes returns the set of the given Unix minutes, which must be in ascending order.
func NewMinutes(all []int64) Minutes {
	if len(all) == 0 {
		return Minutes{}
	}
	m := Minutes{first: all[0], has: make([]bool, all[len(all)-1]-all[0]+1)}
	for _, n := range all {
		m.has[n-m.first] = true
	}
	return m
}

// Range returns the inclusive time range from the set's first minute to its last, in milliseconds.
func (m Minutes) Range() (mint, maxt int64) {
	if len(m.has) == 0 {
		return math.MaxInt64, math.MinInt64
	}
	return m.first * minute, (m.first+int64(len(m.has)))*minute - 1
}

// Has reports whether a Unix minute is in the set.
func (m Minutes) Has(n int64) bool {
	return n >= m.first && n < m.first+int64(len(m.has)) && m.has[n-m.first]
}

// indexes returns the inclusive range of indexes into m.has that overlaps [mint, maxt].
func (m Minutes) indexes(mint, maxt int64) (first, last int64) {
	return max(MinuteOf(mint)-m.first, 0), min(MinuteOf(maxt)-m.first, int64(len(m.has))-1)
}

// touches reports whether any one-minute interval in the set overlaps [mint, maxt].
func (m Minutes) touches(mint, maxt int64) bool {
	for k, last := m.indexes(mint, maxt); k <= last; k++ {
		if m.has[k] {
			return true
		}
	}
	return false
}

// covers reports whether the set contains every minute that overlaps [mint, maxt].
func (m Minutes) covers(mint, maxt int64) bool {
	from, to := MinuteOf(mint), MinuteOf(maxt)
	return from <= to && m.Has(from) && m.Has(to) && !slices.Contains(m.has[from-m.first:to-m.first], false)
}

// Between returns the part of the set from first to last, inclusive. Both are minutes since the Unix
// epoch, and must be in the set.
func (m Minutes) Between(first, last int64) Minutes {
	return Minutes{first, m.has[first-m.first : last-m.first+1]}
}

// All iterates over the Unix minutes in the set, in ascending order.
func (m Minutes) All() iter.Seq[int64] {
	return func(yield func(int64) bool) {
		for k, has := range m.has {
			if has && !yield(m.first+int64(k)) {
				return
			}
		}
	}
}

// MinutesBetween lists the Unix minutes that overlap the inclusive range [mint, maxt].
func MinutesBetween(mint, maxt int64) (minutes []int64) {
	for n := MinuteOf(mint); n <= MinuteOf(maxt); n++ {
		minutes = append(minutes, n)
	}
	return minutes
}
