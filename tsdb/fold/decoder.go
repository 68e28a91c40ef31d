package fold

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/packed"
)

// pointBytes is the size of a promql.FPoint, and of a stepValue.
const pointBytes = 16

// A Decoder returns the same floats and stale markers as the iterator of a series, many at a time.
type Decoder struct {
	// Memory is charged for the buffers, and never refunded. It may be nil.
	Memory *budget.Account

	series *dedup.Series
	plan   *Plan         // if it is set, samples outside its windows may be skipped
	left   []dedup.Chunk // sorted by their first samples

	chunks   []dedup.Chunk
	padded   []byte
	spans    *packed.Decoder // nil until the first span
	overlap  []promql.FPoint
	iterator chunkenc.Iterator
}

// Reset starts on a series.
func (d *Decoder) Reset(s *dedup.Series) {
	d.series = s
	d.left = dedup.Unpack(s.Chunks, &d.chunks)
	if !dedup.Disjoint(d.left) {
		d.chunks = append(d.chunks[:0], d.left...)
		d.left = dedup.Distinct(d.chunks)
	}
}

// IsDone reports whether Append has returned all samples.
func (d *Decoder) IsDone() bool { return len(d.left) == 0 }

// nextTime returns a time before which Append has returned all samples.
func (d *Decoder) nextTime() int64 {
	if d.IsDone() {
		return math.MaxInt64
	}
	return d.left[0].MinTime
}

// Append appends the samples of the next chunk, and of all chunks that overlap with it. It fails with ErrHistograms at a
// histogram.
func (d *Decoder) Append(out []promql.FPoint) ([]promql.FPoint, error) {
	from, to, n := d.left[0].MinTime, d.left[0].MaxTime, 1
	for ; n < len(d.left) && d.left[n].MinTime <= to; n++ {
		to = max(to, d.left[n].MaxTime)
	}
	run, period := d.left[:n], d.series.Period
	d.left = d.left[n:]
	if next, _ := d.covered(from); next > to || to < period.MinTime {
		return out, nil
	}
	samples := 0
	for _, c := range run {
		samples += xorSamples(c.Data) // other encodings have their count in the same place
	}
	out, err := d.grow(out, samples)
	if err != nil {
		return nil, err
	}
	added, ok := d.decode(out[len(out):], run)
	if !ok {
		return d.iterate(out, run)
	}
	for len(added) > 0 && added[len(added)-1].T > period.MaxTime {
		added = added[:len(added)-1]
	}
	if from >= period.MinTime {
		return out[:len(out)+len(added)], nil
	}
	for len(added) > 0 && added[0].T < period.MinTime {
		added = added[1:]
	}
	return append(out, added...), nil
}

// covered returns the next inclusive range of wanted times, as Plan.covered does.
func (d *Decoder) covered(t int64) (from, to int64) {
	if d.plan != nil {
		return d.plan.covered(t)
	}
	if t > d.series.Period.MaxTime {
		return math.MaxInt64, math.MaxInt64
	}
	return d.series.Period.MinTime, d.series.Period.MaxTime
}

// grow makes room for n more samples. Its charge also covers the other buffers.
func (d *Decoder) grow(out []promql.FPoint, n int) ([]promql.FPoint, error) {
	if len(out)+n <= cap(out) {
		return out, nil
	}
	size := max(2*cap(out), len(out)+n)
	if err := d.Memory.Charge(2 * pointBytes * int64(size-cap(out))); err != nil {
		return nil, err
	}
	return append(make([]promql.FPoint, 0, size), out...), nil
}

// decode merges float chunks into an empty slice that has room for them. It reports false for histograms, for damage and
// for conflicting values.
func (d *Decoder) decode(out []promql.FPoint, run []dedup.Chunk) (_ []promql.FPoint, ok bool) {
	for _, c := range run {
		merged := len(out)
		switch c.Encoding {
		case chunkenc.EncXOR:
			out, ok = d.appendXOR(out, c.Data)
		case packed.EncSpan:
			out, ok = d.appendSpan(out, c.Data)
		default:
			ok = false
		}
		if !ok {
			return nil, false
		}
		if merged == 0 || merged == len(out) {
			continue
		}
		if out, ok = d.merge(out, merged); !ok {
			return nil, false
		}
	}
	return out, true
}

func (d *Decoder) appendXOR(out []promql.FPoint, data []byte) (_ []promql.FPoint, ok bool) {
	from, n := len(out), xorSamples(data)
	d.padded = append(append(d.padded[:0], data...), make([]byte, xorPadding)...)
	out = out[:from+n]
	return out, n > 0 && decodeXOR(out[from:], d.padded)
}

func (d *Decoder) appendSpan(out []promql.FPoint, data []byte) (_ []promql.FPoint, ok bool) {
	if d.spans == nil {
		d.spans = &packed.Decoder{}
	}
	if d.spans.Decode(data, d.series.Period.MinTime, d.series.Period.MaxTime) != nil {
		return nil, false
	}
	from, times := len(out), d.spans.Times
	out = out[:from+len(times)]
	for i, bits := range d.spans.Bits {
		out[from+i] = promql.FPoint{T: times[i], F: math.Float64frombits(uint64(bits))}
	}
	return out, true
}

// merge merges all[:n] and all[n:] in place, unless they have different values for one time.
func (d *Decoder) merge(all []promql.FPoint, n int) ([]promql.FPoint, bool) {
	kept := n
	for kept > 0 && all[kept-1].T >= all[n].T {
		kept--
	}
	d.overlap = append(d.overlap[:0], all[kept:n]...)
	out, added := all[:kept], all[n:]
	for _, p := range d.overlap {
		for len(added) > 0 && added[0].T < p.T {
			out = append(out, added[0])
			added = added[1:]
		}
		if len(added) > 0 && added[0].T == p.T {
			if math.Float64bits(added[0].F) != math.Float64bits(p.F) {
				return nil, false
			}
			added = added[1:]
		}
		out = append(out, p)
	}
	return append(out, added...), true
}

// iterate appends the wanted samples of some chunks through the iterator, which votes on conflicting values.
func (d *Decoder) iterate(out []promql.FPoint, run []dedup.Chunk) ([]promql.FPoint, error) {
	part := *d.series
	part.Chunks = slices.Clip(run)
	d.iterator = part.Iterator(d.iterator)
	it := d.iterator
	from, to := d.covered(run[0].MinTime)
	kind := it.Seek(from)
	for kind == chunkenc.ValFloat {
		t, v := it.At()
		if t <= to {
			out = append(out, promql.FPoint{T: t, F: v})
		}
		if t < to {
			kind = it.Next()
			continue
		}
		// Like the engine, do not read past a sample at a window's end: the next one may be disputed.
		if to == math.MaxInt64 {
			return out, nil
		}
		from, to = d.covered(max(t, to+1))
		if from == math.MaxInt64 {
			return out, nil
		}
		kind = it.Seek(from)
	}
	if kind != chunkenc.ValNone {
		return nil, ErrHistograms
	}
	return out, it.Err()
}
