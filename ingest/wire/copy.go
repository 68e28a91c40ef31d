package wire

import (
	"encoding/binary"
	"math"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
)

// Copy adds a series of another batch under the new labels ls, which result from relabelling or
// from splitting a request by tenant. The series is validated as if it had arrived with these
// labels.
func (l *Layout) Copy(from *Batch, s Series, ls labels.Labels) error {
	if err := l.w.begin(); err != nil {
		return err
	}
	b := l.w.b
	l.collect(ls)
	var r Reader
	r.Init(from.Frame(s))
	r.Next()
	for t, v, ok := r.Sample(); ok; t, v, ok = r.Sample() {
		b.points = append(b.points, point{t: t, bits: math.Float64bits(v), began: r.Start()})
	}
	b.entries = append(b.entries, r.entries...)
	for at := 0; at < len(b.entries); {
		entry, rest, _ := cutEntry(b.entries[at:])
		t, end := int64(binary.LittleEndian.Uint64(entry)), len(b.entries)-len(rest) // every kind of entry starts with its timestamp
		if r.Kind() == Exemplars {
			b.exemplars = append(b.exemplars, exemplarEntry{t: t, from: at, to: end})
		} else {
			b.natives = append(b.natives, histogramEntry{t: t, began: r.Start(), from: at, to: end})
		}
		at = end
	}
	b.received += b.collected()
	l.w.checkSeries()
	return l.w.end()
}

// RefuseCopy counts all samples or exemplars of a series of another batch as permanently refused.
func (l *Layout) RefuseCopy(from *Batch, s Series, reason Reason) error {
	if err := l.w.begin(); err != nil {
		return err
	}
	show := func() string { return from.Text(s) }
	if from.Kind(s) != Exemplars {
		return l.Refuse(reason, 0, int(s.Samples), show)
	}
	l.w.b.RefusedExemplars.add(reason, int(s.Samples), show)
	return nil
}

// Labels returns a copy of a series' labels. It uses and resets sb.
func (b *Batch) Labels(s Series, sb *labels.ScratchBuilder) labels.Labels {
	b.fill(s, "", sb)
	return sb.Labels()
}

// OverwriteLabels is like Labels, but omits one label and does not allocate. The result in ls is valid until the
// next use of sb.
func (b *Batch) OverwriteLabels(s Series, omit string, sb *labels.ScratchBuilder, ls *labels.Labels) {
	b.fill(s, omit, sb)
	sb.Overwrite(ls)
}

func (b *Batch) fill(s Series, omit string, sb *labels.ScratchBuilder) {
	sb.Reset()
	for rest := b.labelsOf(s); len(rest) > 0; {
		var name, value []byte
		var ok bool
		if name, rest, ok = nextString(rest); !ok {
			break
		}
		if value, rest, ok = nextString(rest); !ok {
			break
		}
		if omit != "" && string(name) == omit {
			continue
		}
		sb.Add(unsafe.String(unsafe.SliceData(name), len(name)), unsafe.String(unsafe.SliceData(value), len(value))) // sb copies the strings when it builds the labels
	}
}

// Label returns the value of a series' label, or nil if the series does not have it. The value
// points into the batch's memory.
func (b *Batch) Label(s Series, name string) []byte {
	for rest := b.labelsOf(s); len(rest) > 0; {
		n, tail, ok := nextString(rest)
		if !ok || string(n) > name { // label names are sorted
			return nil
		}
		value, tail, ok := nextString(tail)
		if !ok {
			return nil
		}
		if string(n) == name {
			return value
		}
		rest = tail
	}
	return nil
}

func (b *Batch) labelsOf(s Series) []byte {
	frame := b.Frame(s)
	n := int(binary.LittleEndian.Uint32(frame[9:13]))
	return frame[headerBytes : headerBytes+n]
}

// WithoutSeriesLimits returns a copy of l that enforces only the per-request limits. Use it when
// Layout.Copy validates each series later, after relabelling.
func (l Limits) WithoutSeriesLimits() Limits {
	l.Names, l.NameLength, l.ValueLength = 0, 0, 0
	l.MinTime, l.MaxTime, l.LateTime = -1<<62, 0, -1<<62
	l.AllowNoName, l.Grouping = true, nil
	if l.Starts != nil {
		l.Starts = func(uint64, int64) bool { return true }
	}
	return l
}
