package fold

import (
	"encoding/binary"
	"math"

	"github.com/prometheus/prometheus/promql"
)

// Prometheus' iterator spends most of its time in calls and in refilling its buffer. This decoder of the same format reads
// a whole chunk in one loop.

// xorPadding is the number of zeros that must follow a chunk. They cover its first two samples, or any later one.
const xorPadding = 64

// xorSamples returns the number of samples in an XOR chunk.
func xorSamples(data []byte) int { return int(binary.BigEndian.Uint16(data)) }

// bitsAt returns the bits from a position on. Only the first 57 are valid.
func bitsAt(b []byte, at uint) uint64 {
	i := at / 8
	return binary.BigEndian.Uint64(b[i:i+8]) << (at % 8)
}

// wordAt returns the 64 bits from a position on.
func wordAt(b []byte, at uint) uint64 { return bitsAt(b, at) | uint64(b[at/8+8])>>(8-at%8) }

// decodeXOR fills out with the samples of a padded chunk that has this many, and at least one. It reports false if the
// chunk is damaged.
func decodeXOR(out []promql.FPoint, b []byte) bool {
	end := uint(len(b)-xorPadding) * 8
	t, size := binary.Varint(b[2:])
	if size <= 0 {
		return false
	}
	v := binary.BigEndian.Uint64(b[2+size:])
	at := uint(2+size+8) * 8
	out[0] = promql.FPoint{T: t, F: math.Float64frombits(v)}
	if len(out) == 1 {
		return at <= end
	}
	first, size := binary.Uvarint(b[at/8:])
	interval := int64(first)
	if size <= 0 || interval <= 0 {
		return false
	}
	at += uint(size) * 8
	width, shift := uint(64), uint(0) // of the bits in which a value differs from the one before
	w := bitsAt(b, at)
	for i := 1; ; {
		switch {
		case int64(w) >= 0: // 0: the same value
			at++
		case w < 0b11<<62 && width <= 54: // 10: the same range of bits
			v ^= w << 2 >> ((64 - width) % 64) << (shift % 64)
			at += 2 + width
		default:
			at += 2
			if w >= 0b11<<62 { // 11: five bits for the leading zeros, and six for the width
				width = uint(w>>51-1)%64 + 1
				shift = 64 - uint(w>>57)%32 - width
				if shift >= 64 { // the leading zeros and the width exceed 64 bits
					return false
				}
				at += 11
			}
			v ^= wordAt(b, at) >> ((64 - width) % 64) << (shift % 64)
			at += width
		}
		t += interval
		out[i] = promql.FPoint{T: t, F: math.Float64frombits(v)}
		i++
		if i >= len(out) || at > end {
			return at <= end
		}
		w = bitsAt(b, at)
		if int64(w) >= 0 { // the same interval
			w <<= 1
			at++
			continue
		}
		change, next := intervalChange(b, at)
		interval += change
		if interval <= 0 {
			return false
		}
		at = next
		w = bitsAt(b, at)
	}
}

// intervalChange reads the difference between two intervals, which is not 0, and returns the position after it.
func intervalChange(b []byte, at uint) (change int64, next uint) {
	w := bitsAt(b, at)
	var prefix, width uint
	switch w >> 60 {
	case 0b1111:
		return int64(wordAt(b, at+4)), at + 68
	case 0b1110:
		prefix, width = 4, 20
	case 0b1100, 0b1101:
		prefix, width = 3, 17
	default:
		prefix, width = 2, 14
	}
	change = int64(w << prefix >> (64 - width))
	if change > 1<<(width-1) {
		change -= 1 << width
	}
	return change, at + prefix + width
}
