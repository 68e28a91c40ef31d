package wire

import (
	"encoding/binary"
	"slices"
)

// Keep removes the samples and exemplars whose elements in keep are false, and the series that
// become empty. The counts of refused data are unchanged.
func (b *Batch) Keep(keep []bool) {
	all, senders, end := b.Series, b.Senders.Of, 0
	b.Series, b.Senders.Of = all[:0], senders[:0]
	b.Samples, b.Histograms, b.Exemplars, b.Starts = 0, 0, 0, 0
	for n, s := range all {
		own := keep[s.First : s.First+s.Samples]
		if !slices.Contains(own, true) {
			continue
		}
		frame, count := keepInFrame(b.Frame(s), own)
		s.Start, s.First, s.Samples = uint32(end), uint32(b.Items()), uint32(count)
		end += copy(b.Frames[end:], frame)
		s.End = uint32(end)
		b.Series = append(b.Series, s)
		if len(senders) > 0 {
			b.Senders.Of = append(b.Senders.Of, senders[n])
		}
		b.count(s)
	}
	b.Frames = b.Frames[:end]
	if end == 0 {
		b.Oldest = 0
	}
}

// count adds a series to the counts of the batch.
func (b *Batch) count(s Series) {
	switch b.Kind(s) {
	case Exemplars:
		b.Exemplars += int(s.Samples)
	case Histograms:
		b.Histograms += int(s.Samples)
		fallthrough
	default:
		b.Samples += int(s.Samples)
	}
	if b.Start(s) != 0 {
		b.Starts++
	}
}

// keepInFrame removes samples from a frame in place, and returns the shortened frame and the number
// of remaining samples. The start timestamp is kept only if the first sample is kept.
func keepInFrame(frame []byte, keep []bool) (_ []byte, count int) {
	var r Reader
	r.Init(frame)
	r.Next()
	kind, first := r.Kind(), headerBytes+len(r.labels)
	rest, out := r.samples, frame[:first]
	if kind != Floats {
		rest, out = r.entries, frame[:first+entriesBytes]
	}
	for _, kept := range keep {
		size := sampleBytes
		if kind != Floats {
			_, after, _ := cutEntry(rest)
			size = len(rest) - len(after)
		}
		if kept {
			out = append(out, rest[:size]...)
			count++
		}
		rest = rest[size:]
	}
	if kind != Floats {
		binary.LittleEndian.PutUint32(out[first:], uint32(len(out)-first-entriesBytes))
	}
	if r.began != 0 && keep[0] {
		kind |= hasStart
		out = binary.LittleEndian.AppendUint64(out, uint64(r.began))
	}
	putHeader(out, kind, r.hash, len(r.labels), count)
	return out, count
}
