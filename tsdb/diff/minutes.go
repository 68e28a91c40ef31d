package diff

import (
	"iter"
	"math"
	"slices"
)

// minute is in milliseconds.
const minute = 60_000

// Minutes is a set of minutes near each other.
type Minutes struct {
	first int64 // Unix minute
	has   []bool
}

// MinuteOf is the Unix minute of a time in milliseconds.
func MinuteOf(t int64) int64 {
	if t < 0 {
		return -((-t + minute - 1) / minute)
	}
	return t / minute
}

// NewMinutes makes a set of Unix minutes, ascending.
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

// Range is the time from the first minute to the last one, in milliseconds, both ends included.
func (m Minutes) Range() (mint, maxt int64) {
	if len(m.has) == 0 {
		return math.MaxInt64, math.MinInt64
	}
	return m.first * minute, (m.first+int64(len(m.has)))*minute - 1
}

// Has says whether a Unix minute is in the set.
func (m Minutes) Has(n int64) bool {
	return n >= m.first && n < m.first+int64(len(m.has)) && m.has[n-m.first]
}

// indexes returns the part of has that [mint, maxt] touches, both ends included.
func (m Minutes) indexes(mint, maxt int64) (first, last int64) {
	return max(MinuteOf(mint)-m.first, 0), min(MinuteOf(maxt)-m.first, int64(len(m.has))-1)
}

// touches says whether the set has a minute of [mint, maxt].
func (m Minutes) touches(mint, maxt int64) bool {
	for k, last := m.indexes(mint, maxt); k <= last; k++ {
		if m.has[k] {
			return true
		}
	}
	return false
}

// covers reports whether the set has every minute of [mint, maxt].
func (m Minutes) covers(mint, maxt int64) bool {
	from, to := MinuteOf(mint), MinuteOf(maxt)
	return from <= to && m.Has(from) && m.Has(to) && !slices.Contains(m.has[from-m.first:to-m.first], false)
}

// Between returns the minutes of the set from one Unix minute to another. The set must have both.
func (m Minutes) Between(first, last int64) Minutes {
	return Minutes{first, m.has[first-m.first : last-m.first+1]}
}

// All gives the Unix minutes of the set, ascending.
func (m Minutes) All() iter.Seq[int64] {
	return func(yield func(int64) bool) {
		for k, has := range m.has {
			if has && !yield(m.first+int64(k)) {
				return
			}
		}
	}
}
