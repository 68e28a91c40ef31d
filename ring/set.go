package ring

import "slices"

// Store is the number that identifies a data directory. The cluster never reuses a number. 0 means
// no store.
type Store uint32

// MaxReplicas is the highest replication factor. A second ring in another location adds more safety
// than a sixth replica, at a lower cost.
const MaxReplicas = 5

// Set holds the replicas of a slot in order of preference. Sets with the same stores in the same
// order compare equal with ==.
type Set struct {
	stores [MaxReplicas]Store
	n      uint8
}

// SetOf returns a set of the given stores. It skips store 0, duplicates, and any stores beyond
// MaxReplicas.
func SetOf(stores ...Store) Set {
	var s Set
	for _, st := range stores {
		s = s.With(st)
	}
	return s
}

// Len returns the number of replicas.
func (s Set) Len() int { return int(s.n) }

// At returns the replica at index i.
func (s Set) At(i int) Store { return s.stores[i] }

// Has reports whether st is in the set.
func (s Set) Has(st Store) bool {
	for i := range s.n {
		if s.stores[i] == st {
			return true
		}
	}
	return false
}

// Append appends the replicas to dst in order of preference.
func (s Set) Append(dst []Store) []Store { return append(dst, s.stores[:s.n]...) }

// With returns the set with st appended. It returns s unchanged if s already contains st or is
// full.
func (s Set) With(st Store) Set {
	if st == 0 || int(s.n) == MaxReplicas || s.Has(st) {
		return s
	}
	s.stores[s.n] = st
	s.n++
	return s
}

// Without returns the set without st, in the same order.
func (s Set) Without(st Store) Set {
	var out Set
	for i := range s.n {
		if s.stores[i] != st {
			out.stores[out.n] = s.stores[i]
			out.n++
		}
	}
	return out
}

// Replace returns the set with the first store replaced by the second, in the same position.
func (s Set) Replace(from, to Store) Set {
	if i := slices.Index(s.stores[:s.n], from); i >= 0 && !s.Has(to) {
		s.stores[i] = to
	}
	return s
}

// Same reports whether both sets have the same stores, in any order.
func (s Set) Same(o Set) bool { return s.distance(o) == 0 }

// distance returns how many single-replica changes it takes to turn s into o.
func (s Set) distance(o Set) int {
	common := 0
	for i := range s.n {
		if o.Has(s.stores[i]) {
			common++
		}
	}
	return max(s.Len(), o.Len()) - common
}
