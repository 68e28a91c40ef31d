package wire

import (
	"fmt"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
)

// histogramEntry describes a decoded native histogram that has yet to be written to its series'
// frame.
type histogramEntry struct {
	t, began int64 // timestamp and start timestamp
	from, to int   // byte range of the encoded histogram in Batch.entries
	bad      bool  // whether the histogram is invalid
}

const nativeBytes = 32 // memory used by one histogramEntry

var errBuckets = fmt.Errorf("histogram has more than %d buckets, spans or bounds", MaxBuckets)

// slowHistogram decodes a histogram as Prometheus does, reduces its resolution to the maximum that
// the TSDB accepts, and validates it.
func (w *walker) slowHistogram(f fields) error {
	b := w.b
	d := &b.decoding
	if err := d.read(f, w.symbols != nil); err != nil {
		return err
	}
	n := histogramEntry{t: d.t, began: d.began, from: len(b.entries)}
	if err := d.finish(); err == nil {
		b.entries = d.append(b.entries)
	} else {
		n.bad = true
		if b.fault == nil {
			b.fault = err
		}
	}
	n.to = len(b.entries)
	b.natives = append(b.natives, n)
	return w.checkSize()
}

// checkHistograms refuses the current series' native histograms that are invalid or outside the
// limits, and encodes the rest as frames.
func (w *walker) checkHistograms() {
	b := w.b
	kept := b.natives[:0]
	for _, n := range b.natives {
		switch {
		case n.bad:
			b.Refused.add(BadHistogram, 1, func() string { return w.show() + ": " + b.fault.Error() })
		case n.t < w.lim.LateTime && w.tooOld(n.t):
			b.Refused.addAges(ages{old: 1, oldAt: n.t}, w.show)
		case n.t > w.lim.MaxTime:
			b.Refused.addAges(ages{young: 1, youngAt: n.t}, w.show)
		default:
			kept = append(kept, n)
			b.Newest = max(b.Newest, n.t)
		}
	}
	for starts := 1; len(kept) > 0; {
		n, size := 0, 0
		for n < len(kept) && n < FrameSamples && (n == 0 || size+kept[n].to-kept[n].from <= partBytes) {
			if next := kept[n].began; n > 0 && next != 0 && next != kept[0].began && w.lim.Starts != nil && starts < maxStarts {
				starts++
				break
			}
			size += kept[n].to - kept[n].from
			n++
		}
		w.layHistograms(kept[:n], size)
		kept = kept[n:]
	}
}

// layHistograms writes a frame with the current series' labels and the given histograms.
func (w *walker) layHistograms(part []histogramEntry, size int) {
	b := w.b
	start, labels := w.layLabels(entriesBytes + size)
	b.Frames = append(b.Frames, byte(size), byte(size>>8), byte(size>>16), byte(size>>24))
	for _, n := range part {
		b.Frames = append(b.Frames, b.entries[n.from:n.to]...)
	}
	w.close(Histograms, start, labels, len(part), part[0].began)
	b.Histograms += len(part)
}

// decoding holds the fields of the native histogram that is being decoded. Its memory is
// reused for the next histogram.
type decoding struct {
	t       int64
	began   int64
	float   bool // whether the histogram has float counts
	integer histogram.Histogram
	floats  histogram.FloatHistogram

	// These slices hold the repeated fields of the protobuf Histogram message. Index 0 is for the
	// positive buckets, and index 1 for the negative buckets.
	spans  [2][]histogram.Span
	deltas [2][]int64
	counts [2][]float64
	bounds []float64
	large  bool // whether a list had more than MaxBuckets items; the excess is dropped
}

const (
	positive = 0
	negative = 1
)

// keptBuckets is the largest bucket slice capacity that a batch keeps for reuse.
const keptBuckets = 1 << 10

// kept returns an empty histogram decoding state that reuses d's slices, unless they are
// too large to retain.
func (d *decoding) kept() decoding {
	out := decoding{bounds: kept(d.bounds)}
	for i := range 2 {
		out.spans[i], out.deltas[i], out.counts[i] = kept(d.spans[i]), kept(d.deltas[i]), kept(d.counts[i])
	}
	return out
}

func kept[T any](list []T) []T {
	if cap(list) > keptBuckets {
		return nil
	}
	return list[:0]
}

func (d *decoding) clear() {
	d.t, d.began, d.float, d.large = 0, 0, false, false
	d.integer, d.floats = histogram.Histogram{}, histogram.FloatHistogram{}
	d.bounds = d.bounds[:0]
	for i := range 2 {
		d.spans[i], d.deltas[i], d.counts[i] = d.spans[i][:0], d.deltas[i][:0], d.counts[i][:0]
	}
}

// read decodes a Histogram message of remote write 1.0 or 2.0, which differ only in the start
// timestamp. An error means that it is malformed.
func (d *decoding) read(f fields, v2 bool) error {
	d.clear()
	h, fh := &d.integer, &d.floats
	for f.next() {
		switch f.number {
		case 1: // if the count occurs several times, the last one wins
			if f.expect(wireVarint) {
				d.float, h.Count, fh.Count = false, f.value, 0
			}
		case 2:
			if f.expect(wireFixed64) {
				d.float, h.Count, fh.Count = true, 0, f.double()
			}
		case 3:
			f.expect(wireFixed64)
			h.Sum, fh.Sum = f.double(), f.double()
		case 4:
			f.expect(wireVarint)
			h.Schema, fh.Schema = f.zigzag32(), f.zigzag32()
		case 5:
			f.expect(wireFixed64)
			h.ZeroThreshold, fh.ZeroThreshold = f.double(), f.double()
		case 6:
			if f.expect(wireVarint) {
				h.ZeroCount, fh.ZeroCount = f.value, 0
			}
		case 7:
			if f.expect(wireFixed64) {
				h.ZeroCount, fh.ZeroCount = 0, f.double()
			}
		case 8, 11:
			if f.expect(wireBytes) {
				d.span(&f, side(f.number, 11))
			}
		case 9, 12:
			i := side(f.number, 12)
			f.numbers(wireVarint, func(v uint64) { d.deltas[i] = bounded(d, d.deltas[i], int64(v>>1)^-int64(v&1)) })
		case 10, 13:
			i := side(f.number, 13)
			f.numbers(wireFixed64, func(v uint64) { d.counts[i] = bounded(d, d.counts[i], math.Float64frombits(v)) })
		case 14:
			f.expect(wireVarint)
			d.hint(f.int32())
		case 15:
			f.expect(wireVarint)
			d.t = int64(f.value)
		case 16:
			f.numbers(wireFixed64, func(v uint64) { d.bounds = bounded(d, d.bounds, math.Float64frombits(v)) })
		case 17:
			if v2 {
				f.expect(wireVarint)
				d.began = int64(f.value)
			}
		}
	}
	return f.err
}

// side maps the number of a protobuf bucket field to the index of the positive or the
// negative buckets. Its second argument is the field number that stands for the positive buckets.
func side(number, of int32) int {
	if number == of {
		return positive
	}
	return negative
}

func (d *decoding) hint(v int32) {
	hint := histogram.UnknownCounterReset
	if v >= 0 && v <= hintMask {
		hint = histogram.CounterResetHint(v)
	}
	d.integer.CounterResetHint, d.floats.CounterResetHint = hint, hint
}

func (d *decoding) span(f *fields, i int) {
	var s histogram.Span
	in := f.sub()
	for in.next() {
		switch {
		case in.number > 2:
		case !in.expect(wireVarint):
		case in.number == 1:
			s.Offset = in.zigzag32()
		default:
			s.Length = uint32(in.value)
		}
	}
	f.err = in.err
	d.spans[i] = bounded(d, d.spans[i], s)
}

// bounded appends v to one of the histogram's lists, or sets d.large if the list is full.
func bounded[T any](d *decoding, list []T, v T) []T {
	if len(list) == MaxBuckets {
		d.large = true
		return list
	}
	return append(list, v)
}

// finish assembles the decoded histogram, reduces its resolution if necessary, and validates it.
func (d *decoding) finish() error {
	if d.large {
		return errBuckets
	}
	if d.float {
		h := &d.floats
		h.PositiveSpans, h.PositiveBuckets = d.spans[positive], d.counts[positive]
		h.NegativeSpans, h.NegativeBuckets = d.spans[negative], d.counts[negative]
		h.CustomValues = orNil(d.bounds)
		return reduceAndValidate(nil, h)
	}
	h := &d.integer
	h.PositiveSpans, h.PositiveBuckets = d.spans[positive], d.deltas[positive]
	h.NegativeSpans, h.NegativeBuckets = d.spans[negative], d.deltas[negative]
	h.CustomValues = orNil(d.bounds)
	return reduceAndValidate(h, nil)
}

// reduceAndValidate reduces a histogram's resolution to the maximum that the TSDB accepts, and
// validates it. Exactly one of h and fh must be set.
func reduceAndValidate(h *histogram.Histogram, fh *histogram.FloatHistogram) error {
	if fh != nil {
		if tooManyBuckets(len(fh.PositiveSpans), len(fh.NegativeSpans), len(fh.PositiveBuckets), len(fh.NegativeBuckets), len(fh.CustomValues)) {
			return errBuckets
		}
		if err := reduceSchema(fh.Schema, fh.ReduceResolution); err != nil {
			return err
		}
		return fh.Validate()
	}
	if tooManyBuckets(len(h.PositiveSpans), len(h.NegativeSpans), len(h.PositiveBuckets), len(h.NegativeBuckets), len(h.CustomValues)) {
		return errBuckets
	}
	if err := reduceSchema(h.Schema, h.ReduceResolution); err != nil {
		return err
	}
	return h.Validate()
}

func tooManyBuckets(counts ...int) bool { return slices.Max(counts) > MaxBuckets }

// reduceSchema reduces a schema that is higher than the TSDB's maximum, as Prometheus' own receiver
// does.
func reduceSchema(schema int32, reduce func(int32) error) error {
	if !histogram.IsExponentialSchemaReserved(schema) || schema <= histogram.ExponentialSchemaMax {
		return nil
	}
	return reduce(histogram.ExponentialSchemaMax)
}

// orNil returns nil for an empty slice, because the TSDB distinguishes nil from empty.
func orNil(list []float64) []float64 {
	if len(list) == 0 {
		return nil
	}
	return list
}

// append encodes the decoded histogram and appends it to dst.
func (d *decoding) append(dst []byte) []byte {
	if d.float {
		return appendHistogram(dst, d.t, nil, &d.floats)
	}
	return appendHistogram(dst, d.t, &d.integer, nil)
}
