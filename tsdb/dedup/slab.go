package dedup

import "unsafe"

// Slab allocates memory for many series at once. Its blocks grow geometrically, so that a small
// select uses little memory.
type Slab[T any] struct{ buf []T }

// slabBytes is the maximum size of a slab's block.
const slabBytes = 32 << 10

// make returns n zero values. The slice's capacity is limited, so that appending to it cannot
// overwrite other values in the slab.
func (s *Slab[T]) make(n int) []T {
	const least = 8
	if !s.Shares(n) {
		return make([]T, n)
	}
	if len(s.buf)+n > cap(s.buf) {
		s.buf = make([]T, 0, max(min(2*cap(s.buf), slabBytes/int(unsafe.Sizeof(*new(T)))), least, n))
	}
	from := len(s.buf)
	s.buf = s.buf[:from+n]
	return s.buf[from : from+n : from+n]
}

// Shares reports whether n values go into a block. Longer slices are allocated on their own, because
// they would leave much of a block unused.
func (s *Slab[T]) Shares(n int) bool { return n*int(unsafe.Sizeof(*new(T))) <= slabBytes/8 }

// Keep returns a copy of the values.
func (s *Slab[T]) Keep(all ...T) []T {
	out := s.make(len(all))
	copy(out, all)
	return out
}
