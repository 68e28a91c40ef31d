package packed

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
)

// ErrMalformed means that packed data does not follow the format.
var ErrMalformed = errors.New("malformed packed chunk")

// A bitWriter appends bits to bytes, the most significant first.
type bitWriter struct {
	bytes   []byte
	pending uint64 // its first bits are not in bytes yet
	count   uint   // the number of those bits, below 64
}

// write appends the lowest n bits of v, whose other bits must be 0.
func (w *bitWriter) write(v uint64, n uint) {
	free := 64 - w.count
	if n < free {
		w.pending |= v << (free - n)
		w.count += n
		return
	}
	w.count = n - free
	w.bytes = binary.BigEndian.AppendUint64(w.bytes, w.pending|v>>w.count)
	w.pending = v << (64 - w.count)
}

// finish fills the last byte with zeros.
func (w *bitWriter) finish() []byte {
	size := len(w.bytes) + int(w.count+7)/8
	return binary.BigEndian.AppendUint64(w.bytes, w.pending)[:size]
}

// bitsAt returns n bits from a position on, of at most 64. Zeros follow the data.
func bitsAt(data []byte, at, n uint) uint64 {
	var window [9]byte
	copy(window[:], data[min(at/8, uint(len(data))):])
	word := binary.BigEndian.Uint64(window[:])<<(at%8) | uint64(window[8])>>(8-at%8)
	return word >> (64 - n)
}

// A cursor reads numbers and bytes. After a failure, it returns zeros.
type cursor struct {
	data   []byte
	failed bool
}

func (c *cursor) fail() {
	c.data, c.failed = nil, true
}

// unsigned reads a number, which must not exceed most.
func (c *cursor) unsigned(most uint64) uint64 {
	v, size := binary.Uvarint(c.data)
	if size <= 0 || v > most {
		c.fail()
		return 0
	}
	c.data = c.data[size:]
	return v
}

func (c *cursor) signed() int64 {
	v := c.unsigned(math.MaxUint64)
	return int64(v>>1) ^ -int64(v&1)
}

// bytes reads a size, and that many bytes.
func (c *cursor) bytes() []byte {
	size := c.unsigned(math.MaxInt32)
	if size > uint64(len(c.data)) {
		c.fail()
		return nil
	}
	b := c.data[:size]
	c.data = c.data[size:]
	return b
}

func appendBytes(to, b []byte) []byte { return append(binary.AppendUvarint(to, uint64(len(b))), b...) }

// resized returns a slice with n elements of any value.
func resized[T any](buffer []T, n int) []T { return slices.Grow(buffer[:0], n)[:n] }
