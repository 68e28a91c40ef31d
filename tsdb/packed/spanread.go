package packed

import (
	"encoding/binary"
	"math"
)

const (
	// MaxSamples is the most that a span may have.
	MaxSamples = 1 << 13
	// rawBits takes the place of an exponent for integers that are the bits of their values.
	rawBits = 23
	// maxInterval keeps the times of a run from overflowing twice.
	maxInterval = 1 << 50
)

// powers has the powers of ten that are exact.
var powers = [rawBits]float64{1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22}

// decimalBits returns the bits of n / power. IEEE 754 defines both roundings, so they are the same on all machines.
func decimalBits(n int64, power float64) int64 { return int64(math.Float64bits(float64(n) / power)) }

// A Decoder holds the samples of one span at a time.
type Decoder struct {
	// Times and Bits have the samples that Decode has selected. Bits has each value as math.Float64bits.
	Times, Bits []int64

	lists         listReader
	counts        []int64 // of the original chunks' samples
	samples       int
	interval      int64
	grid, changes runs // of the times, and of the values
	correction    []int64
	times, values []int64 // by sample, where they are selected
	restored      []byte
}

// runs describes integers that repeat.
type runs struct{ lengths, levels []int64 }

// Decode selects the samples of a span in an inclusive range, and the last sample before it.
func (d *Decoder) Decode(span []byte, mint, maxt int64) error {
	d.Times, d.Bits = nil, nil
	if len(span) < 2 {
		return ErrMalformed
	}
	c := cursor{data: span[2:]}
	if err := d.readGrid(c.bytes()); err != nil {
		return err
	}
	if d.samples != int(binary.BigEndian.Uint16(span)) {
		return ErrMalformed
	}
	to := d.samples
	if maxt < math.MaxInt64 {
		to = d.samplesBefore(maxt + 1)
	}
	from := min(max(d.samplesBefore(mint)-1, 0), to)
	d.readValues(&c, from, to)
	if c.failed || len(c.data) > 0 {
		return ErrMalformed
	}
	d.fillTimes(from, to)
	d.Times, d.Bits = d.times[from:to], d.values[from:to]
	return nil
}

// readGrid reads a column of times, which must ascend. The level of each run in d.grid is then its first time.
func (d *Decoder) readGrid(column []byte) error {
	c := cursor{data: column}
	d.counts = resized(d.counts, int(c.unsigned(MaxSamples)))
	d.lists.read(&c, len(d.counts), d.counts)
	d.samples = 0
	for _, count := range d.counts {
		if c.failed || count < 1 || count > int64(MaxSamples-d.samples) {
			return ErrMalformed
		}
		d.samples += int(count)
	}
	d.interval = c.signed()
	d.readRuns(&c, &d.grid, d.samples)
	if c.failed || len(c.data) > 0 || d.interval < 0 || d.interval >= maxInterval {
		return ErrMalformed
	}
	var at, last int64
	for run, level := range d.grid.levels {
		first, length := level+at*d.interval, d.grid.lengths[run]
		end := first + (length-1)*d.interval
		if run > 0 && first <= last || length > 1 && end <= first {
			return ErrMalformed
		}
		d.grid.levels[run] = first
		at, last = at+length, end
	}
	return nil
}

// samplesBefore returns the number of samples before a time.
func (d *Decoder) samplesBefore(t int64) int {
	var n int64
	for run, first := range d.grid.levels {
		length := d.grid.lengths[run]
		if t <= first {
			break
		}
		if t <= first+(length-1)*d.interval {
			return int(n + (t-first-1)/d.interval + 1)
		}
		n += length
	}
	return int(n)
}

// fillTimes sets d.times[from:to].
func (d *Decoder) fillTimes(from, to int) {
	d.times = resized(d.times, d.samples)
	for run, start := 0, 0; start < to; run++ {
		end := start + int(d.grid.lengths[run])
		if end > from {
			skipped := max(from-start, 0)
			t, times := d.grid.levels[run]+int64(skipped)*d.interval, d.times[start+skipped:min(end, to)]
			for i := range times {
				times[i] = t
				t += d.interval
			}
		}
		start = end
	}
}

// readRuns reads the runs of a column, and returns their number. It keeps the runs that cover the first wanted samples.
func (d *Decoder) readRuns(c *cursor, into *runs, wanted int) (count int) {
	n := d.samples
	count = int(c.unsigned(uint64(n)))
	into.lengths = resized(into.lengths, min(count, wanted))
	into.levels = into.levels[:0]
	if count == 0 {
		c.fail()
		return 0
	}
	d.lists.read(c, count-1, into.lengths[:min(count-1, wanted)])
	needed, covered := 0, 0
	for ; covered < wanted && !c.failed; needed++ {
		if needed == count-1 {
			into.lengths[needed] = int64(n - covered)
		} else if into.lengths[needed] < 1 || into.lengths[needed] >= int64(n-covered) {
			c.fail()
		}
		covered += int(into.lengths[needed])
	}
	if !c.failed {
		into.levels = resized(into.levels, needed)
		d.lists.read(c, count, into.levels)
	}
	return count
}

// readValues sets d.values[from:to].
func (d *Decoder) readValues(c *cursor, from, to int) {
	exponent, base := c.unsigned(rawBits), c.signed()
	count := d.readRuns(c, &d.changes, to)
	if exponent != rawBits {
		d.correction = resized(d.correction, len(d.changes.levels))
		d.lists.read(c, count, d.correction)
	}
	if c.failed {
		return
	}
	first, at := 0, 0 // the first run that is needed, and its start
	for ; first < len(d.changes.levels) && at+int(d.changes.lengths[first]) <= from; first++ {
		at += int(d.changes.lengths[first])
	}
	levels := d.changes.levels[first:]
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
	d.values = resized(d.values, d.samples)
	if len(d.changes.levels) == to { // each run starts a sample later
		copy(d.values[at:], levels)
		return
	}
	repeat(d.values[at:max(at, to)], levels, d.changes.lengths[first:])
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
