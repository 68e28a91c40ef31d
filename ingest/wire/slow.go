package wire

import (
	"bytes"
	"slices"
	"unicode/utf8"
)

// slow lays out a series that the fast paths did not accept. It decodes the message like
// Prometheus does, drops empty values and sorts the labels. The frame is the same as if the
// sender had done so. An error means that the body is malformed.
func (w *walker) slow(ts []byte, end int) error {
	b, v2, f := w.b, w.symbols != nil, fields{b: ts, end: end}
	b.clearSeries()
	refs := labelRefs{b: b}
	var meta []byte
	for f.next() {
		number := f.number
		if v2 && (number == 3 || number == 4) {
			number = 7 - number // 2.0 has histograms before exemplars
		}
		var err error
		switch {
		case number > 5, number == 5 && !v2: // unknown
		case number == 1 && v2:
			refs.field(&f)
		case !f.expect(wireBytes):
		case number == 1:
			err = w.slowLabel(f.sub())
		case number == 2:
			err = w.slowSample(f.sub())
		case number == 3:
			err = w.slowExemplar(f.sub())
		case number == 4:
			err = w.slowHistogram(f.sub())
		case len(meta) == 0:
			meta = f.bytes
		default: // protobuf merges repeated messages
			meta = append(meta, f.bytes...) // copies: the capacity of f.bytes ends with it
		}
		if err != nil {
			return err
		}
	}
	if f.err != nil {
		return f.err
	}
	if refs.count%2 != 0 {
		return malformed(f.end, "%d references to symbols, want pairs,", refs.count)
	}
	b.received += b.collected()
	w.work += refs.size
	if refs.size > MaxLabelBytes {
		b.Refused.add(LabelsTooLong, b.collected(), w.show)
		b.RefusedExemplars.add(LabelsTooLong, len(b.exemplars), w.show)
	} else {
		w.checkSeries()
	}
	return w.slowMetadata(meta, f.end)
}

// maxLabels is how many labels of a series are read, whatever the tenant's limits are: a label
// may take two bytes of a body.
const maxLabels = 1 << 14

// addLabel adds a label of a series. It drops labels beyond the first one that is too many.
func (b *Batch) addLabel(l label) {
	if len(b.labels) <= maxLabels {
		b.labels = append(b.labels, l)
	}
}

func (w *walker) slowLabel(f fields) error {
	l, err := readLabel(f)
	w.b.addLabel(l)
	return err
}

// readLabel decodes a Label message of remote write 1.0.
func readLabel(f fields) (l label, err error) {
	for f.next() {
		switch {
		case f.number > 2:
		case !f.expect(wireBytes):
		case f.number == 1:
			l.name = f.bytes
		default:
			l.value = f.bytes
		}
	}
	return l, f.err
}

func (w *walker) slowSample(f fields) error {
	var p point
	for f.next() {
		switch {
		case f.number == 1 && f.expect(wireFixed64):
			p.bits = f.value
		case f.number == 2 && f.expect(wireVarint):
			p.t = int64(f.value)
		case f.number == 3 && w.symbols != nil && f.expect(wireVarint): // the start timestamp in 2.0, unknown in 1.0
			p.began = int64(f.value)
		}
	}
	if f.err != nil {
		return f.err
	}
	w.b.points = append(w.b.points, p)
	return w.checkSize()
}

// checkSize refuses a series whose samples exceed the limit of the whole request.
func (w *walker) checkSize() error {
	if b := w.b; len(b.points)*sampleBytes+len(b.natives)*nativeBytes+len(b.exemplars)*exampleBytes+len(b.entries) > w.lim.Bytes {
		return &TooLarge{"bytes of series in a request", w.lim.Bytes}
	}
	return nil
}

// checkSeries refuses what cannot be stored of the collected series, and lays out the rest.
func (w *walker) checkSeries() {
	b := w.b
	if reason, ok := w.sortLabels(); !ok {
		b.Refused.add(reason, b.collected(), w.show)
		b.RefusedExemplars.add(reason, len(b.exemplars), w.show)
		return
	}
	kept := b.points[:0]
	var refused ages
	for _, p := range b.points {
		switch {
		case p.t < w.lim.LateTime && w.tooOld(p.t):
			refused.addOld(p.t)
		case p.t > w.lim.MaxTime:
			refused.addYoung(p.t)
		default:
			kept = append(kept, p)
		}
	}
	b.Refused.addAges(refused, w.show)
	for starts := 1; len(kept) > 0; starts++ {
		n, began := run(kept, w.lim.Starts != nil && starts < maxStarts)
		w.layFloats(kept[:n], began)
		kept = kept[n:]
	}
	w.checkHistograms()
	w.checkExemplars()
}

// show formats the collected labels for people.
func (w *walker) show() string {
	var t text
	for _, l := range w.b.labels {
		if !t.label(l.name, l.value) {
			break
		}
	}
	return t.String()
}

// sortLabels drops empty values, sorts the labels, and reports whether they are valid.
func (w *walker) sortLabels() (Reason, bool) {
	b := w.b
	if len(b.labels) > maxLabels {
		return TooManyLabels, false
	}
	b.labels = slices.DeleteFunc(b.labels, func(l label) bool { return len(l.value) == 0 })
	slices.SortStableFunc(b.labels, func(a, c label) int { return bytes.Compare(a.name, c.name) })
	size, named := 0, w.lim.AllowNoName
	for i, l := range b.labels {
		switch {
		case len(l.name) == 0:
			return EmptyLabelName, false
		case !utf8.Valid(l.name) || !utf8.Valid(l.value):
			return NotUTF8, false
		case i > 0 && bytes.Equal(b.labels[i-1].name, l.name):
			return DuplicateLabelName, false
		case len(l.name) > w.lim.NameLength:
			return LabelNameTooLong, false
		case len(l.value) > w.lim.ValueLength:
			return LabelValueTooLong, false
		}
		named = named || string(l.name) == "__name__"
		size += laidOut(l.name) + laidOut(l.value)
	}
	switch {
	case !named:
		return NoMetricName, false
	case len(b.labels) > w.lim.Names:
		return TooManyLabels, false
	case size > MaxLabelBytes:
		return LabelsTooLong, false
	}
	return 0, true
}

// laidOut is the size of a name or value in the layout.
func laidOut(s []byte) int {
	if len(s) < 255 {
		return 1 + len(s)
	}
	return 4 + len(s)
}

// layFloats writes a frame with the collected labels and some samples.
func (w *walker) layFloats(points []point, began int64) {
	b := w.b
	start, labels := w.layLabels(len(points) * sampleBytes)
	for _, p := range points {
		b.Frames = appendSample(b.Frames, p.t, p.bits)
	}
	w.close(Floats, start, labels, len(points), began)
}

// layLabels begins a frame with the collected labels, and reserves n more bytes.
func (w *walker) layLabels(n int) (start, labels int) {
	b := w.b
	start = b.begin(n)
	for _, l := range b.labels {
		b.Frames = appendString(appendString(b.Frames, l.name), l.value)
	}
	return start, len(b.Frames) - start - headerBytes
}

// labelRefs turns symbol references into the labels of a series or an exemplar.
type labelRefs struct {
	b        *Batch
	exemplar bool
	count    int
	name     []byte
	size     int // of a series' labels in the layout
}

// field reads the references of a field, packed or not. A bad one sets f.err.
func (p *labelRefs) field(f *fields) {
	f.numbers(wireVarint, func(ref uint64) { p.add(f, uint32(ref)) })
}

func (p *labelRefs) add(f *fields, ref uint32) {
	s := &p.b.symbols
	if f.err != nil { // of a reference before
		return
	}
	if uint64(ref) >= uint64(len(s.at)) {
		f.err = malformed(f.end-len(f.b), "symbol %d of %d", ref, len(s.at))
		return
	}
	text := s.get(ref)
	switch p.count++; {
	case p.count%2 == 1:
		p.name = text
	case p.exemplar:
		p.b.addExemplarLabel(label{p.name, text})
	case len(p.b.labels) <= maxLabels && p.size <= MaxLabelBytes:
		p.b.addLabel(label{p.name, text})
		p.size += laidOut(p.name) + laidOut(text)
	}
}
