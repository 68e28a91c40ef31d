// Package pool reuses the memory of request bodies and of the frames decoded from them, and the
// goroutines that store frames.
//
// A Buffer is reference counted, and returns to the pool when the last reference is released. Using
// it afterwards is a bug that corrupts other writes; PoisonReleased and the build tag `poison`
// expose such bugs.
package pool

import (
	"math/bits"
	"sync"
	"sync/atomic"
)

// Buffer is a byte slice with a reference count. Call Retain before sharing it. B must not be
// modified once it has more than one reference.
type Buffer struct {
	B    []byte
	refs atomic.Int32
}

// Buffers are pooled by size class, in powers of two. Larger buffers are left to the garbage
// collector, because pooling them would retain the memory of a single burst indefinitely.
const (
	minClass = 12 // log2 of the smallest pooled buffer size, 4 KiB
	maxClass = 22 // log2 of the largest pooled buffer size, 4 MiB
)

var classes [maxClass - minClass + 1]sync.Pool

// PoisonReleased makes Buffer.Release overwrite a buffer's bytes, so that tests detect use after
// release. The build tag `poison` does the same for the whole process.
var PoisonReleased atomic.Bool

// poison overwrites the whole capacity of the buffer.
func (b *Buffer) poison() {
	all := b.B[:cap(b.B)]
	for n := copy(all, "\xdb"); n < len(all); n *= 2 {
		copy(all[n:], all[:n]) // doubling the filled prefix is much faster than writing byte by byte
	}
}

// Get returns an empty buffer with a capacity of at least n bytes and a reference count of one.
func Get(n int) *Buffer {
	class := max(bits.Len(uint(max(n, 1)-1)), minClass)
	if class <= maxClass {
		if b, ok := classes[class-minClass].Get().(*Buffer); ok {
			b.refs.Store(1)
			return b
		}
		n = 1 << class
	}
	b := &Buffer{B: make([]byte, 0, n)}
	if Poisoned {
		b.poison() // callers must not rely on zeroed memory, since reused buffers are not zeroed
	}
	b.refs.Store(1)
	return b
}

// Retain adds a reference and returns the buffer.
func (b *Buffer) Retain() *Buffer {
	if b.refs.Add(1) <= 1 {
		panic("buffer retained after its release")
	}
	return b
}

// Release drops a reference. Dropping the last reference returns the buffer to the pool.
func (b *Buffer) Release() {
	n := b.refs.Add(-1)
	switch {
	case n > 0:
		return
	case n < 0:
		panic("buffer released twice")
	}
	if Poisoned || PoisonReleased.Load() {
		b.poison()
	}
	class := bits.Len(uint(cap(b.B))) - 1
	if class < minClass || class > maxClass {
		return
	}
	b.B = b.B[:0]
	classes[class-minClass].Put(b)
}
