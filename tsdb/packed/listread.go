package packed

import (
	"encoding/binary"
	"math"
)

// A list of integers is coded as residuals. Each lies in a bin, which is coded with asymmetric numeral systems (ANS), and
// has an offset in that bin, which takes plain bits.
const (
	maxOrder = 2
	maxScale = 12 // the logarithm of the sum of the bins' weights
	maxBins  = 256
	// lowState is the state below which the coder takes another word.
	lowState = 1 << 31
)

// A bin covers the residuals from low on that differ from it in the last width bits.
type bin struct {
	low           int64
	start, weight uint16 // its slots
	width         uint8
}

// A listReader holds the tables of one list at a time.
type listReader struct {
	bins  [maxBins]bin
	slots [1 << maxScale]uint8
}

// read reads a list of n integers, and stores the first of them in out, which has at most n elements.
func (r *listReader) read(c *cursor, n int, out []int64) {
	if n == 0 {
		return
	}
	first, divisor := c.signed(), int64(0)
	if n > 1 {
		divisor = int64(c.unsigned(math.MaxUint64))
	}
	if divisor == 0 {
		for i := range out {
			out[i] = first
		}
		return
	}
	form := c.unsigned(maxScale<<2 | maxOrder)
	order, scale := form%4, uint(form/4)
	var coded []byte
	r.readBins(c, scale)
	if scale > 0 {
		coded = c.bytes()
	}
	offsets := c.bytes()
	if order > maxOrder {
		c.fail()
	}
	if c.failed || len(out) == 0 {
		return
	}
	out[0], out = first, out[1:]
	if !r.readResiduals(out, scale, coded, offsets) {
		c.fail()
	}
	addUp(out, order, first, divisor)
}

// readBins reads bins until their weights fill all slots.
func (r *listReader) readBins(c *cursor, scale uint) {
	slots, low := r.slots[:1<<scale], int64(0)
	for i, start := 0, 0; start < len(slots); i++ {
		low += c.signed()
		width := c.unsigned(64)
		weight := 1
		if scale > 0 {
			weight = int(c.unsigned(uint64(len(slots) - start)))
		}
		if weight == 0 || i == maxBins {
			c.fail()
			return
		}
		r.bins[i] = bin{low: low, start: uint16(start), weight: uint16(weight), width: uint8(width)}
		for k := range slots[start : start+weight] {
			slots[start+k] = uint8(i)
		}
		start += weight
	}
}

// readResiduals reports false if the data is too short.
func (r *listReader) readResiduals(out []int64, scale uint, coded, offsets []byte) bool {
	states := cursor{data: coded}
	var state uint64
	if scale > 0 {
		state = states.unsigned(math.MaxInt64)
	}
	words, mask, at := states.data, uint64(1)<<scale-1, uint(0)
	for i := range out {
		slot := state & mask
		b := &r.bins[r.slots[slot%(1<<maxScale)]]
		state = state>>(scale%64)*uint64(b.weight) + slot - uint64(b.start)
		if state < lowState && len(words) >= 4 {
			state = state<<32 | uint64(binary.BigEndian.Uint32(words))
			words = words[4:]
		}
		width, from := uint(b.width), at/8
		if from+8 <= uint(len(offsets)) && width <= 56 {
			out[i] = b.low + int64(binary.BigEndian.Uint64(offsets[from:from+8])<<(at%8)>>1>>((63-width)%64))
		} else if width == 0 {
			out[i] = b.low
		} else {
			out[i] = b.low + int64(bitsAt(offsets, at, width))
		}
		at += width
	}
	return !states.failed && at <= 8*uint(len(offsets))
}

// addUp turns residuals into the integers that follow first. All arithmetic wraps.
func addUp(all []int64, order uint64, first, divisor int64) {
	switch order {
	case 0:
		for i, residual := range all {
			all[i] = first + residual*divisor
		}
	case 1:
		for i, residual := range all {
			first += residual * divisor
			all[i] = first
		}
	default:
		var step int64
		for i, residual := range all {
			step += residual * divisor
			first += step
			all[i] = first
		}
	}
}
