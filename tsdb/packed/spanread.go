package packed

import (
	"encoding/binary"
	"math"
	"slices"
)

const (
	// MaxSamples is the most that a span may have.
	MaxSamples = 1 << 13
	// rawBits takes the place of an exponent for integers that are the bits of their values.
	rawBits = 23
)

// powers has the powers of ten that are exact.
var powers = [rawBits]float64{1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22}

// decimalBits returns the bits of n / power. IEEE 754 defines both roundings, so they are the same on all machines.
func decimalBits(n int64, power float64) int64 { return int64(math.Float64bits(float64(n) / power)) }

// A Decoder holds the samples of one span at a time.
type Decoder struct {
	// Times and Bits have the samples that Decode has selected. Bits has those of float64 values.
	Times, Bits []int64

	lists                       listReader
	counts                      []int64 // of the original chunks' samples
	times, values               []int64
	lengths, levels, correction []int64 // by run
	restored                    []byte
}

// Decode selects the samples of a span in an inclusive range, and the last sample before it.
func (d *Decoder) Decode(span []byte, mint, maxt int64) error {
	d.Times, d.Bits = nil, nil
	if len(span) < 2 {
		return ErrMalformed
	}
	c := cursor{data: span[2:]}
	if err := d.readTimes(c.bytes()); err != nil {
		return err
	}
	if len(d.times) != int(binary.BigEndian.Uint16(span)) {
		return ErrMalformed
	}
	from, _ := slices.BinarySearch(d.times, mint)
	to, isIncluded := slices.BinarySearch(d.times, maxt)
	if isIncluded {
		to++
	}
	from = min(max(from-1, 0), to)
	d.readValues(&c, from, to)
	if c.failed || len(c.data) > 0 {
		return ErrMalformed
	}
	d.Times, d.Bits = d.times[from:to], d.values[from:to]
	return nil
}

// readTimes sets d.counts and d.times.
func (d *Decoder) readTimes(column []byte) error {
	c := cursor{data: column}
	d.counts = resized(d.counts, int(c.unsigned(MaxSamples)))
	d.lists.read(&c, len(d.counts), d.counts)
	var n int64
	for _, count := range d.counts {
		if c.failed || count < 1 || count > MaxSamples-n {
			return ErrMalformed
		}
		n += count
	}
	if n == 0 {
		return ErrMalformed
	}
	interval := c.signed()
	d.times = resized(d.times, int(n))
	d.readRuns(&c, len(d.times), len(d.times))
	if c.failed || len(c.data) > 0 {
		return ErrMalformed
	}
	at := 0
	for run, level := range d.levels {
		t, times := level+int64(at)*interval, d.times[at:at+int(d.lengths[run])]
		for i := range times {
			times[i] = t
			t += interval
		}
		at += len(times)
	}
	for i := 1; i < len(d.times); i++ {
		if d.times[i] <= d.times[i-1] {
			return ErrMalformed
		}
	}
	return nil
}

// readRuns reads the runs of n integers, and returns their number. It leaves those in d.lengths and d.levels that cover
// the first wanted integers.
func (d *Decoder) readRuns(c *cursor, n, wanted int) (runs int) {
	runs = int(c.unsigned(uint64(n)))
	d.lengths = resized(d.lengths, min(runs, wanted))
	d.levels = d.levels[:0]
	if runs == 0 {
		c.fail()
		return 0
	}
	d.lists.read(c, runs-1, d.lengths[:min(runs-1, wanted)])
	needed, covered := 0, 0
	for ; covered < wanted && !c.failed; needed++ {
		if needed == runs-1 {
			d.lengths[needed] = int64(n - covered)
		} else if d.lengths[needed] < 1 || d.lengths[needed] >= int64(n-covered) {
			c.fail()
		}
		covered += int(d.lengths[needed])
	}
	if !c.failed {
		d.levels = resized(d.levels, needed)
		d.lists.read(c, runs, d.levels)
	}
	return runs
}

// readValues sets d.values[from:to].
func (d *Decoder) readValues(c *cursor, from, to int) {
	exponent, base := c.unsigned(rawBits), c.signed()
	runs := d.readRuns(c, len(d.times), to)
	if exponent != rawBits {
		d.correction = resized(d.correction, len(d.levels))
		d.lists.read(c, runs, d.correction)
	}
	if c.failed {
		return
	}
	first, at := 0, 0 // the first run that is needed, and its start
	for ; first < len(d.levels) && at+int(d.lengths[first]) <= from; first++ {
		at += int(d.lengths[first])
	}
	levels := d.levels[first:]
	if exponent == rawBits {
		for i := range levels {
			levels[i] += base
		}
	} else {
		power, correction := powers[exponent], d.correction[first:]
		for i, n := range levels {
			levels[i] = decimalBits(base+n, power) + correction[i]
		}
	}
	d.values = resized(d.values, len(d.times))
	if runs == len(d.times) {
		copy(d.values[at:], levels)
		return
	}
	repeat(d.values[at:max(at, to)], levels, d.lengths[first:])
}

// repeat fills out with runs, of which the last may be longer. It adds up their differences, because a loop for each run
// would end at places that the CPU cannot predict.
func repeat(out, levels, lengths []int64) {
	clear(out)
	var at, level int64
	for i, next := range levels {
		out[at] = next - level
		at, level = at+lengths[i], next
	}
	level = 0
	for i, change := range out {
		level += change
		out[i] = level
	}
}
