package packed

import (
	"encoding/binary"
	"math"
	"math/bits"
)

// A spanWriter holds the buffers for writing columns.
type spanWriter struct {
	lists                       listWriter
	shifts                      []int64 // of the times from their grid
	lengths, levels, correction []int64 // by run
}

// findRuns sets w.levels, and w.lengths for all runs but the last.
func (w *spanWriter) findRuns(all []int64) {
	w.lengths, w.levels = w.lengths[:0], append(w.levels[:0], all[0])
	start := 0
	for i, v := range all {
		if v != all[start] {
			w.lengths = append(w.lengths, int64(i-start))
			w.levels = append(w.levels, v)
			start = i
		}
	}
}

func (w *spanWriter) appendRuns(to []byte) []byte {
	to = binary.AppendUvarint(to, uint64(len(w.levels)))
	return w.lists.append(w.lists.append(to, w.lengths), w.levels)
}

// appendTimes appends the column of times, for chunks with the given numbers of samples.
func (w *spanWriter) appendTimes(to []byte, counts, times []int64) []byte {
	to = w.lists.append(binary.AppendUvarint(to, uint64(len(counts))), counts)
	w.shifts = resized(w.shifts, len(times))
	w.shifts[0] = 0
	for i := 1; i < len(times); i++ {
		w.shifts[i] = times[i] - times[i-1]
	}
	interval := median(w.shifts[min(1, len(times)-1):])
	if interval < 0 || interval >= maxInterval {
		interval = 0
	}
	for i, t := range times {
		w.shifts[i] = t - int64(i)*interval
	}
	w.findRuns(w.shifts)
	return w.appendRuns(binary.AppendVarint(to, interval))
}

// appendValues appends the exponent and the base to head, and the column of values to column. Many series differ only in
// their base.
func (w *spanWriter) appendValues(head, column []byte, values []int64) (_, _ []byte) {
	w.findRuns(values)
	exponent := chooseExponent(w.levels)
	w.correction = w.correction[:0]
	if exponent != rawBits {
		var n int64
		for i, v := range w.levels {
			n = nearestInteger(v, powers[exponent], n)
			w.levels[i] = n
			w.correction = append(w.correction, v-decimalBits(n, powers[exponent]))
		}
	}
	base := w.levels[0]
	for i := range w.levels {
		w.levels[i] -= base
	}
	return binary.AppendVarint(append(head, byte(exponent)), base), w.lists.append(w.appendRuns(column), w.correction)
}

// nearestInteger returns a value times a power of ten, or else the integer before, as for NaN.
func nearestInteger(value int64, power float64, before int64) int64 {
	scaled := math.Float64frombits(uint64(value)) * power
	if math.Abs(scaled) < 1<<62 {
		return int64(math.RoundToEven(scaled))
	}
	return before
}

func sizeOf(difference int64) int { return bits.Len64(uint64(max(difference, -difference))) }

// chooseExponent estimates the bits of some steps between values, for each exponent up to the first that needs no
// correction.
func chooseExponent(values []int64) (best int) {
	const probes = 16
	stride := len(values)/probes + 1
	var changed int64
	for i := 0; i < len(values); i += stride {
		changed |= values[i] ^ values[max(i-1, 0)]
	}
	best, least := rawBits, 56
	for i := 0; i < len(values); i += stride {
		least += sizeOf((values[i] - values[max(i-1, 0)]) >> bits.TrailingZeros64(uint64(changed)))
	}
	for exponent, power := range powers {
		size, corrections := sizeOf(nearestInteger(values[0], power, 0)), 0
		for i := 0; i < len(values); i += stride {
			n := nearestInteger(values[i], power, 0)
			size += sizeOf(n - nearestInteger(values[max(i-1, 0)], power, n))
			if correction := values[i] - decimalBits(n, power); correction != 0 {
				corrections += sizeOf(correction) + min(sizeOf(correction), 2)
			}
		}
		if corrections == 0 { // exact integers often have a common divisor
			size -= size / 4
		}
		if size+corrections < least {
			best, least = exponent, size+corrections
		}
		if corrections == 0 {
			break
		}
	}
	return best
}
