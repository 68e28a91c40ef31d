package prom

import "unsafe"

// slab allocates memory for many series at once. Its blocks grow geometrically, so that a small
// select uses little memory.
type slab[T any] struct{ buf []T }

// keep returns a copy of the values. The copy's capacity is limited, so that appending to it cannot
// overwrite other values in the slab.
func (s *slab[T]) keep(all ...T) []T {
	const least, mostBytes = 8, 32 << 10
	most := mostBytes / int(unsafe.Sizeof(*new(T)))
	if len(s.buf)+len(all) > cap(s.buf) {
		s.buf = make([]T, 0, max(min(2*cap(s.buf), most), least, len(all)))
	}
	from := len(s.buf)
	s.buf = append(s.buf, all...)
	return s.buf[from:len(s.buf):len(s.buf)]
}
