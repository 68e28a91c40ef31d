package prom

import "unsafe"

// slab allocates for many series at once. Its parts grow, so that a small select takes little.
type slab[T any] struct{ room []T }

// keep returns a copy, which cannot grow into the next one.
func (s *slab[T]) keep(all ...T) []T {
	const least, mostBytes = 8, 32 << 10
	most := mostBytes / int(unsafe.Sizeof(*new(T)))
	if len(s.room)+len(all) > cap(s.room) {
		s.room = make([]T, 0, max(min(2*cap(s.room), most), least, len(all)))
	}
	from := len(s.room)
	s.room = append(s.room, all...)
	return s.room[from:len(s.room):len(s.room)]
}
