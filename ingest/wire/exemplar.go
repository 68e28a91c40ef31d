package wire

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"unicode/utf8"
)

// An exemplar is encoded as an entry in a frame of kind 3, whose labels identify the
// exemplar's series. Numbers are little-endian.
//
//	┌────────┬─────────┬──────────────────────────────────────────┐
//	│ time 8 │ value 8 │ labels, encoded like a series' labels;   │
//	│        │         │ may be empty                             │
//	└────────┴─────────┴──────────────────────────────────────────┘
const exemplarHead = 16

// MaxExemplarLabels limits the total number of characters in the names and values of an exemplar's
// labels. The TSDB and OpenMetrics have the same limit.
const MaxExemplarLabels = 128

// notLabels is a deliberately invalid label encoding. Reader.Exemplar returns it as the labels of a
// malformed exemplar.
var notLabels = []byte{0}

// Exemplar returns the next exemplar of the frame: its labels, valid until the next call of
// Next, its time in Unix milliseconds and its value; ok is false at the end. A malformed entry
// returns invalid labels.
func (r *Reader) Exemplar() (labels []byte, t int64, v float64, ok bool) {
	if r.Kind() != Exemplars {
		return nil, 0, 0, false
	}
	e, ok := r.entry()
	if !ok {
		return nil, 0, 0, false
	}
	if len(e) < exemplarHead {
		return notLabels, 0, 0, true
	}
	bits := binary.LittleEndian.Uint64(e[8:])
	return e[exemplarHead:], int64(binary.LittleEndian.Uint64(e)), math.Float64frombits(bits), true
}

// appendExemplar appends the length-prefixed entry of an exemplar.
func appendExemplar(dst []byte, p point, labels []label) []byte {
	size := exemplarHead
	for _, l := range labels {
		size += laidOut(l.name) + laidOut(l.value)
	}
	dst = binary.AppendUvarint(dst, uint64(size))
	dst = appendSample(dst, p.t, p.bits)
	for _, l := range labels {
		dst = appendString(appendString(dst, l.name), l.value)
	}
	return dst
}

// exemplarEntry describes a decoded exemplar that has yet to be written to its series' frame.
type exemplarEntry struct {
	t        int64
	from, to int  // byte range of the encoded exemplar in Batch.entries
	bad      bool // whether the exemplar is invalid
}

const exemplarBytes = 32 // memory used by one exemplarEntry

// slowExemplar decodes an Exemplar message and adds it to the current series. An error means that
// the message is malformed or refers to unknown symbols.
func (w *walker) slowExemplar(f fields) error {
	b := w.b
	b.exemplarLabels = b.exemplarLabels[:0]
	var p point
	refs := labelRefs{b: b, exemplar: true}
	for f.next() {
		switch {
		case f.number == 1 && w.symbols != nil:
			refs.field(&f)
		case f.number == 1 && f.expect(wireBytes):
			var l label
			l, f.err = readLabel(f.sub())
			b.addExemplarLabel(l)
		case f.number == 2 && f.expect(wireFixed64):
			p.bits = f.value
		case f.number == 3 && f.expect(wireVarint):
			p.t = int64(f.value)
		}
	}
	if f.err != nil {
		return f.err
	}
	if refs.count%2 != 0 {
		return malformed(f.end, "odd number of label references (%d) in an exemplar", refs.count)
	}
	b.addExemplar(p)
	return w.checkSize()
}

// addExemplar adds an exemplar to the current series, with the labels from the preceding calls of
// addExemplarLabel.
func (b *Batch) addExemplar(p point) {
	e := exemplarEntry{t: p.t, from: len(b.entries), bad: !b.sortExemplarLabels()}
	if !e.bad {
		b.entries = appendExemplar(b.entries, p, b.exemplarLabels)
	}
	e.to = len(b.entries)
	b.exemplars = append(b.exemplars, e)
}

// addExemplarLabel adds a label to the current exemplar. It keeps at most one label beyond the
// limit, which is enough to detect the excess.
func (b *Batch) addExemplarLabel(l label) {
	if len(b.exemplarLabels) <= MaxExemplarLabels {
		b.exemplarLabels = append(b.exemplarLabels, l)
	}
}

// sortExemplarLabels drops empty values, sorts the labels, and reports whether they are valid.
func (b *Batch) sortExemplarLabels() bool {
	if len(b.exemplarLabels) > MaxExemplarLabels {
		return false
	}
	b.exemplarLabels = slices.DeleteFunc(b.exemplarLabels, func(l label) bool { return len(l.value) == 0 })
	slices.SortStableFunc(b.exemplarLabels, func(a, c label) int { return bytes.Compare(a.name, c.name) })
	size := 0
	for i, l := range b.exemplarLabels {
		if len(l.name) == 0 || !utf8.Valid(l.name) || !utf8.Valid(l.value) || i > 0 && bytes.Equal(b.exemplarLabels[i-1].name, l.name) {
			return false
		}
		size += utf8.RuneCount(l.name) + utf8.RuneCount(l.value)
	}
	return size <= MaxExemplarLabels
}

// checkExemplars refuses the current series' invalid exemplars and encodes the rest as frames.
// Refused exemplars are counted but do not fail the write, because the series loses no samples.
func (w *walker) checkExemplars() {
	b := w.b
	kept := b.exemplars[:0]
	for _, e := range b.exemplars {
		switch {
		case e.bad:
			b.RefusedExemplars.add(BadExemplar, 1, w.show)
		case e.t < w.lim.LateTime && w.tooOld(e.t):
			b.RefusedExemplars.addAges(ages{old: 1, oldAt: e.t}, w.show)
		case e.t > w.lim.MaxTime:
			b.RefusedExemplars.addAges(ages{young: 1, youngAt: e.t}, w.show)
		default:
			kept = append(kept, e)
		}
	}
	for part := range slices.Chunk(kept, maxExemplarsOfFrame) {
		size := 0
		for _, e := range part {
			size += e.to - e.from
		}
		start, labels := w.layLabels(entriesBytes + size)
		b.Frames = binary.LittleEndian.AppendUint32(b.Frames, uint32(size))
		for _, e := range part {
			b.Frames = append(b.Frames, b.entries[e.from:e.to]...)
		}
		w.close(Exemplars, start, labels, len(part), 0)
	}
}

// maxExemplarsOfFrame is the maximum number of exemplars per frame. An exemplar takes at most a
// kilobyte, so a frame stays within the 1 MiB size limit (partBytes).
const maxExemplarsOfFrame = 1 << 10
