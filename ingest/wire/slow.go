package wire

import (
	"bytes"
	"slices"
	"unicode/utf8"
)

// slow encodes a series that the fast paths cannot handle. It decodes the message as
// Prometheus does, drops labels with empty values and sorts the rest, so the frame is the same as
// for a normalized series. An error means that the body is malformed or too large.
func (w *walker) slow(ts []byte, end int) error {
	b, v2, f := w.b, w.symbols != nil, fields{b: ts, end: end}
	b.clearSeries()
	refs := labelRefs{b: b}
	var meta Metadata
	for f.next() {
		number := f.number
		if v2 && (number == 3 || number == 4) {
			number = 7 - number // remote write 2.0 swaps the field numbers of exemplars and histograms
		}
		var err error
		switch {
		case number > 5, number == 5 && !v2: // unknown field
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
		default: // a message field that occurs several times is merged, as protobuf requires
			err = w.readMetadataV2(f.sub(), &meta)
		}
		if err != nil {
			return err
		}
	}
	if f.err != nil {
		return f.err
	}
	if refs.count%2 != 0 {
		return malformed(f.end, "odd number of label references (%d)", refs.count)
	}
	b.received += b.collected()
	w.work += refs.size
	if refs.size > MaxLabelBytes {
		b.Refused.add(LabelsTooLong, b.collected(), w.show)
		b.RefusedExemplars.add(LabelsTooLong, len(b.exemplars), w.show)
	} else {
		w.checkSeries()
	}
	return w.slowMetadata(meta)
}

// maxLabels is the maximum number of labels read per series, regardless of the tenant's limits. A
// label can take as little as two bytes in a body.
const maxLabels = 1 << 14

// addLabel adds a label to the current series. It keeps at most one label beyond maxLabels, which
// is enough to detect the excess.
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
		case f.number == 3 && w.symbols != nil && f.expect(wireVarint): // the start timestamp in remote write 2.0; an unknown field in 1.0
			p.began = int64(f.value)
		}
	}
	if f.err != nil {
		return f.err
	}
	w.b.points = append(w.b.points, p)
	return w.checkSize()
}

// checkSize fails the request if the current series alone exceeds the request's size limit.
func (w *walker) checkSize() error {
	if b := w.b; len(b.points)*sampleBytes+len(b.natives)*nativeBytes+len(b.exemplars)*exemplarBytes+len(b.entries) > w.lim.Bytes {
		return &TooLarge{"bytes of series in a request", w.lim.Bytes}
	}
	return nil
}

// checkSeries validates the labels, samples and exemplars of the series just decoded. It refuses
// the invalid parts, and encodes the rest as frames.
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
			b.Newest = max(b.Newest, p.t)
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

// show formats the current series' labels for error messages.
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
	if !w.isChecked {
		b.labels = slices.DeleteFunc(b.labels, func(l label) bool { return len(l.value) == 0 })
		slices.SortStableFunc(b.labels, func(a, c label) int { return bytes.Compare(a.name, c.name) })
	}
	size, named := 0, w.lim.AllowNoName
	for i, l := range b.labels {
		switch {
		case len(l.name) == 0:
			return EmptyLabelName, false
		case !w.isChecked && (!utf8.Valid(l.name) || !utf8.Valid(l.value)):
			return NotUTF8, false
		case !w.isChecked && i > 0 && bytes.Equal(b.labels[i-1].name, l.name):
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

// laidOut returns the encoded size of a label name or value.
func laidOut(s []byte) int {
	if len(s) < 255 {
		return 1 + len(s)
	}
	return 4 + len(s)
}

// layFloats writes a frame with the current series' labels and the given float samples.
func (w *walker) layFloats(points []point, began int64) {
	b := w.b
	start, labels := w.layLabels(len(points) * sampleBytes)
	for _, p := range points {
		b.Frames = appendSample(b.Frames, p.t, p.bits)
	}
	w.close(Floats, start, labels, len(points), began)
}

// layLabels starts a frame with the current series' labels, and reserves n more bytes for its
// samples.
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
	size     int // encoded size of the series' labels
}

// field reads the symbol references in a repeated protobuf field, packed or not. An
// invalid reference sets f.err.
func (p *labelRefs) field(f *fields) {
	f.numbers(wireVarint, func(ref uint64) { p.add(f, uint32(ref)) })
}

func (p *labelRefs) add(f *fields, ref uint32) {
	s := &p.b.symbols
	if f.err != nil { // an earlier reference was invalid
		return
	}
	if uint64(ref) >= uint64(len(s.at)) {
		f.err = malformed(f.end-len(f.b), "symbol reference %d out of range (%d symbols)", ref, len(s.at))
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
