package wire

import (
	"encoding/binary"
	"math"

	"github.com/prometheus/prometheus/model/value"
)

// Asker describes a sample in a question to replicas: which sender has it, and what it is. It travels as the
// sample's value: ID is the integer part and the flags are the fraction, which releases without flags ignore.
type Asker struct {
	ID uint32
	// Known is false if the question is from a release without flags. ID then identifies a standby, but differs
	// from the ID under which its samples are stored, and is 0 for an exemplar.
	Known bool
	// Preferred means that the sender is no standby, and Marker that the sample is a stale marker.
	Preferred, Marker, Exemplar bool
}

// askerFlags is the denominator of the fraction that holds the flags.
const askerFlags = 16

// AskerOf decodes a value of a question that is not negative.
func AskerOf(v float64) Asker {
	n := uint64(v * askerFlags)
	return Asker{ID: uint32(n / askerFlags), Known: n&1 != 0, Preferred: n&2 != 0, Marker: n&4 != 0, Exemplar: n&8 != 0}
}

func (a Asker) bits() uint64 {
	n := uint64(a.ID) * askerFlags
	for k, set := range [...]bool{a.Known, a.Preferred, a.Marker, a.Exemplar} {
		if set {
			n |= 1 << k
		}
	}
	return math.Float64bits(float64(n) / askerFlags)
}

// Scrape returns the time of the next sample or exemplar of the frame, and whether it is a stale marker. The
// caller calls it at most Samples times.
func (r *Reader) Scrape() (t int64, marker bool) {
	var v float64
	switch r.Kind() {
	case Floats:
		t, v, _ = r.Sample()
	case Histograms:
		t, v = r.HistogramSum()
	default:
		if entry, _ := r.entry(); len(entry) >= 8 { // entries of all kinds begin with their time
			t = int64(binary.LittleEndian.Uint64(entry))
		}
	}
	return t, value.IsStaleNaN(v)
}

// Postpone moves the next sample of the frame, float or native histogram, to time t unless it is later.
// It writes to the frame, and does not advance the reader.
func (r *Reader) Postpone(t int64) {
	var sample []byte
	if r.Kind() == Histograms {
		sample, _, _ = cutEntry(r.entries[r.next:])
	} else {
		sample = r.samples[r.next:]
	}
	binary.LittleEndian.PutUint64(sample, uint64(max(t, int64(binary.LittleEndian.Uint64(sample)))))
}

// AddTimes adds a series of another batch to a question: as floats that describe its samples or exemplars, under
// the same hash. It sets the flags Known, Marker and Exemplar itself.
func (b *Batch) AddTimes(from *Batch, s Series, who Asker, withLabels bool) {
	var r Reader
	r.Init(from.Frame(s))
	r.Next()
	var labels []byte
	if withLabels {
		labels = r.Labels()
	}
	start := b.begin(len(labels) + int(s.Samples)*sampleBytes)
	b.Frames = append(b.Frames, labels...)
	who.Known, who.Exemplar = true, r.Kind() == Exemplars
	for range s.Samples {
		var t int64
		t, who.Marker = r.Scrape()
		b.Frames = appendSample(b.Frames, t, who.bits())
	}
	b.endQuestion(start, s.Hash, len(labels), s.Samples)
}

// AddValue adds a series without labels that has one float, at time 0.
func (b *Batch) AddValue(hash uint64, v float64) {
	start := b.begin(sampleBytes)
	b.Frames = appendSample(b.Frames, 0, math.Float64bits(v))
	b.endQuestion(start, hash, 0, 1)
}

// endQuestion ends the last frame, which has floats.
func (b *Batch) endQuestion(start int, hash uint64, labelBytes int, samples uint32) {
	putHeader(b.Frames[start:], Floats, hash, labelBytes, int(samples))
	b.Series = append(b.Series, Series{Hash: hash, Start: uint32(start), End: uint32(len(b.Frames)), First: uint32(b.Samples), Samples: samples})
	b.Samples += int(samples)
}

// TimesBytes is the size of the frames that AddTimes and AddValue make of so many series and samples, without labels.
func TimesBytes(series, samples int) int { return series*headerBytes + samples*sampleBytes }
