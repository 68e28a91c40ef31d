package ring

import "slices"

// Store is the number of a data directory. The cluster assigns it once and never again; 0
// is no store.
type Store uint32

// MaxReplicas is the highest replication factor. A second ring in another place gives
// more safety for less than a sixth copy.
const MaxReplicas = 5

// Set is the replicas of a slot, first choice first. Two sets with the same stores in the
// same order are equal by ==.
type Set struct {
	stores [MaxReplicas]Store
	n      uint8
}

// SetOf makes a set. It leaves out the store 0, repetitions, and stores beyond
// MaxReplicas.
func SetOf(stores ...Store) Set {
	var s Set
	for _, st := range stores {
		s = s.With(st)
	}
	return s
}

// Len is the number of replicas.
func (s Set) Len() int { return int(s.n) }

// At is the i-th replica, counted from 0.
func (s Set) At(i int) Store { return s.stores[i] }

// Has says whether st is in the set.
func (s Set) Has(st Store) bool {
	for i := range s.n {
		if s.stores[i] == st {
			return true
		}
	}
	return false
}

// Append appends the replicas to dst, first choice first.
func (s Set) Append(dst []Store) []Store { return append(dst, s.stores[:s.n]...) }

// With returns the set with st as its last choice; s itself if st is in it or there is no
// room.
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

// Replace returns the set with the store to at the place of from.
func (s Set) Replace(from, to Store) Set {
	if i := slices.Index(s.stores[:s.n], from); i >= 0 && !s.Has(to) {
		s.stores[i] = to
	}
	return s
}

// Same says whether both sets have the same stores, in any order.
func (s Set) Same(o Set) bool { return s.distance(o) == 0 }

// distance is how many steps of one replica each lead from one set to the other.
func (s Set) distance(o Set) int {
	common := 0
	for i := range s.n {
		if o.Has(s.stores[i]) {
			common++
		}
	}
	return max(s.Len(), o.Len()) - common
}
