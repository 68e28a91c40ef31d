package wire

import (
	"encoding/binary"
	"math"

	"github.com/prometheus/prometheus/model/histogram"
)

// A native histogram is encoded as an entry in a frame of kind 2. Numbers are
// little-endian or varints. A count is a varint in an integer histogram, and an
// 8-byte float in a float histogram.
//
//	 0       8       9
//	┌───────┬───────┬────────┬───────┬─────┬──────────────┬───────────┐
//	│ time  │ flags │ schema │ count │ sum │ zero bucket: │ buckets … │
//	│ 8     │ 1     │ zigzag │       │ 8   │ threshold 8, │           │
//	│       │       │        │       │     │ count        │           │
//	└───────┴───────┴────────┴───────┴─────┴──────────────┴───────────┘
//
// The zero bucket and the buckets are present only if their flags are set. The buckets
// consist of the positive side, the negative side and the custom bounds. Each side is a
// list of spans (zigzag offset, length) followed by a list of buckets in Prometheus'
// representation: zigzag deltas, or 8-byte float counts. Bounds take 8 bytes each.
// Every list is prefixed with its number of items.
const (
	nativeFloat   = 1 << 0
	nativeHint    = 1 << 1 // lowest of the two bits that hold the counter reset hint
	nativeZero    = 1 << 3
	nativeBuckets = 1 << 4

	hintMask = 3
)

// MaxBuckets is the maximum number of buckets, spans or bounds in a native histogram, a hundred
// times more than typical clients send.
const MaxBuckets = 1 << 14

// appendHistogram appends the length-prefixed entry of a histogram. Exactly one of h and fh must be
// set.
func appendHistogram(dst []byte, t int64, h *histogram.Histogram, fh *histogram.FloatHistogram) []byte {
	// The entry's length is known only after encoding, and nearly always fits into a two-byte
	// varint.
	const guess = 2
	start := len(dst)
	dst = append(dst, 0, 0)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(t))
	if fh != nil {
		dst = appendFloat(dst, fh)
	} else {
		dst = appendInteger(dst, h)
	}
	n := len(dst) - start - guess
	if n >= 1<<14 {
		dst = append(dst, 0)
		copy(dst[start+3:], dst[start+guess:len(dst)-1])
		dst[start+2] = byte(n >> 14)
	}
	// The varint that holds the entry's length is padded to two bytes even if one would suffice.
	dst[start], dst[start+1] = byte(n)|0x80, byte(n>>7)&0x7f
	if n >= 1<<14 {
		dst[start+1] |= 0x80
	}
	return dst
}

func appendInteger(dst []byte, h *histogram.Histogram) []byte {
	flags, zero, buckets := flagsOf(h.CounterResetHint, h.ZeroThreshold, h.ZeroCount != 0,
		len(h.PositiveSpans)+len(h.NegativeSpans)+len(h.PositiveBuckets)+len(h.NegativeBuckets)+len(h.CustomValues))
	dst = append(dst, flags)
	dst = binary.AppendVarint(dst, int64(h.Schema))
	dst = binary.AppendUvarint(dst, h.Count)
	dst = appendFloat64(dst, h.Sum)
	if zero {
		dst = binary.AppendUvarint(appendFloat64(dst, h.ZeroThreshold), h.ZeroCount)
	}
	if !buckets {
		return dst
	}
	dst = appendDeltas(appendSpans(dst, h.PositiveSpans), h.PositiveBuckets)
	dst = appendDeltas(appendSpans(dst, h.NegativeSpans), h.NegativeBuckets)
	return appendFloats(dst, h.CustomValues)
}

func appendFloat(dst []byte, h *histogram.FloatHistogram) []byte {
	flags, zero, buckets := flagsOf(h.CounterResetHint, h.ZeroThreshold, math.Float64bits(h.ZeroCount) != 0,
		len(h.PositiveSpans)+len(h.NegativeSpans)+len(h.PositiveBuckets)+len(h.NegativeBuckets)+len(h.CustomValues))
	dst = append(dst, flags|nativeFloat)
	dst = binary.AppendVarint(dst, int64(h.Schema))
	dst = appendFloat64(appendFloat64(dst, h.Count), h.Sum)
	if zero {
		dst = appendFloat64(appendFloat64(dst, h.ZeroThreshold), h.ZeroCount)
	}
	if !buckets {
		return dst
	}
	dst = appendFloats(appendSpans(dst, h.PositiveSpans), h.PositiveBuckets)
	dst = appendFloats(appendSpans(dst, h.NegativeSpans), h.NegativeBuckets)
	return appendFloats(dst, h.CustomValues)
}

func flagsOf(hint histogram.CounterResetHint, threshold float64, zeroCount bool, buckets int) (flags byte, zero, some bool) {
	flags = byte(hint) & hintMask * nativeHint
	if zero = zeroCount || math.Float64bits(threshold) != 0; zero {
		flags |= nativeZero
	}
	if some = buckets > 0; some {
		flags |= nativeBuckets
	}
	return flags, zero, some
}

func appendFloat64(dst []byte, v float64) []byte {
	return binary.LittleEndian.AppendUint64(dst, math.Float64bits(v))
}

func appendSpans(dst []byte, spans []histogram.Span) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(spans)))
	for _, s := range spans {
		dst = binary.AppendUvarint(binary.AppendVarint(dst, int64(s.Offset)), uint64(s.Length))
	}
	return dst
}

func appendDeltas(dst []byte, deltas []int64) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(deltas)))
	for _, d := range deltas {
		dst = binary.AppendVarint(dst, d)
	}
	return dst
}

func appendFloats(dst []byte, values []float64) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(values)))
	for _, v := range values {
		dst = appendFloat64(dst, v)
	}
	return dst
}

// Histogram returns the next native histogram of the frame; ok is false at the end. One of h
// and fh is set, and the caller may keep it. Both are nil if the entry is malformed.
func (r *Reader) Histogram() (t int64, h *histogram.Histogram, fh *histogram.FloatHistogram, ok bool) {
	if r.Kind() != Histograms {
		return 0, nil, nil, false
	}
	e, ok := r.entry()
	if !ok {
		return 0, nil, nil, false
	}
	t, h, fh = histogramOf(e)
	return t, h, fh, true
}

// HistogramSum returns the timestamp and sum of the next entry in a histogram frame, without
// decoding the buckets.
func (r *Reader) HistogramSum() (t int64, sum float64) {
	entry, _ := r.entry()
	c := cursor{b: entry}
	t = int64(c.fixed())
	flags := c.byte()
	c.varint()
	if flags&nativeFloat != 0 {
		c.fixed()
	} else {
		c.uvarint()
	}
	return t, c.float()
}

// histogramOf decodes a histogram entry. Its allocations are at most proportional to the entry's
// length.
func histogramOf(entry []byte) (t int64, h *histogram.Histogram, fh *histogram.FloatHistogram) {
	c := cursor{b: entry}
	t = int64(c.fixed())
	flags := c.byte()
	schema := c.varint()
	if schema < math.MinInt32 || schema > math.MaxInt32 {
		return t, nil, nil
	}
	hint := histogram.CounterResetHint(flags / nativeHint & hintMask)
	if flags&nativeFloat != 0 {
		fh = &histogram.FloatHistogram{CounterResetHint: hint, Schema: int32(schema), Count: c.float(), Sum: c.float()}
		if flags&nativeZero != 0 {
			fh.ZeroThreshold, fh.ZeroCount = c.float(), c.float()
		}
		if flags&nativeBuckets != 0 {
			fh.PositiveSpans, fh.PositiveBuckets = c.spans(), c.floats()
			fh.NegativeSpans, fh.NegativeBuckets = c.spans(), c.floats()
			fh.CustomValues = c.floats()
		}
	} else {
		h = &histogram.Histogram{CounterResetHint: hint, Schema: int32(schema), Count: c.uvarint(), Sum: c.float()}
		if flags&nativeZero != 0 {
			h.ZeroThreshold, h.ZeroCount = c.float(), c.uvarint()
		}
		if flags&nativeBuckets != 0 {
			h.PositiveSpans, h.PositiveBuckets = c.spans(), c.deltas()
			h.NegativeSpans, h.NegativeBuckets = c.spans(), c.deltas()
			h.CustomValues = c.floats()
		}
	}
	if c.bad || len(c.b) > 0 {
		return t, nil, nil
	}
	return t, h, fh
}

// cursor reads numbers from an encoded native histogram. If the input is truncated, it sets its bad
// flag and returns 0 from then on.
type cursor struct {
	b   []byte
	bad bool
}

func (c *cursor) fail() { c.b, c.bad = nil, true }

func (c *cursor) byte() byte {
	if len(c.b) == 0 {
		c.fail()
		return 0
	}
	v := c.b[0]
	c.b = c.b[1:]
	return v
}

func (c *cursor) fixed() uint64 {
	if len(c.b) < 8 {
		c.fail()
		return 0
	}
	v := binary.LittleEndian.Uint64(c.b)
	c.b = c.b[8:]
	return v
}

func (c *cursor) float() float64 { return math.Float64frombits(c.fixed()) }

func (c *cursor) uvarint() uint64 {
	v, k := binary.Uvarint(c.b)
	if k <= 0 {
		c.fail()
		return 0
	}
	c.b = c.b[k:]
	return v
}

func (c *cursor) varint() int64 {
	v, k := binary.Varint(c.b)
	if k <= 0 {
		c.fail()
		return 0
	}
	c.b = c.b[k:]
	return v
}

// list reads a count-prefixed list whose items take at least size bytes each. It returns
// nil for an empty list.
func list[T any](c *cursor, size int, item func(*cursor) T) []T {
	n := c.uvarint()
	if n > uint64(len(c.b)/size) {
		c.fail()
		return nil
	}
	if n == 0 {
		return nil
	}
	items := make([]T, n)
	for i := range items {
		items[i] = item(c)
	}
	return items
}

func (c *cursor) span() histogram.Span {
	offset, length := c.varint(), c.uvarint()
	if offset < math.MinInt32 || offset > math.MaxInt32 || length > math.MaxUint32 {
		c.fail()
	}
	return histogram.Span{Offset: int32(offset), Length: uint32(length)}
}

func (c *cursor) spans() []histogram.Span { return list(c, 2, (*cursor).span) }
func (c *cursor) deltas() []int64         { return list(c, 1, (*cursor).varint) }
func (c *cursor) floats() []float64       { return list(c, 8, (*cursor).float) }
