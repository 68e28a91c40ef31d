package wire

import (
	"encoding/binary"

	"github.com/prometheus/prometheus/model/value"
)

// Each sample of a counter or histogram may carry a start timestamp: the time at which it started
// counting. The TSDB cannot store start timestamps, but a replica can store a zero sample at that
// time if the series has no newer sample. A start timestamp is therefore sent at the end of its
// sample's frame. It is not counted as a sample, and never affects whether a write succeeds.
//
// A series has the same start timestamp for as long as its process runs, so the replicas already
// have nearly all start timestamps. The Limits.Starts callback filters those out.

// hasStart is the flag bit in a frame's kind byte that indicates that the frame ends with a start
// timestamp.
const hasStart Kind = 1 << 7

const startBytes = 8

// maxStarts limits the start timestamps of one series within a request. Each change of the start
// timestamp needs another frame with all labels, but costs the sender only a few bytes.
const maxStarts = 8

// Start returns the start timestamp of the frame's first sample in Unix milliseconds, always
// before that sample; 0 if there is none.
func (r *Reader) Start() int64 { return r.began }

// nextStart reads the start timestamp that follows the frame's samples.
func (r *Reader) nextStart(first []byte) bool {
	rest := r.frames[r.at:]
	if len(rest) < startBytes || len(first) < startBytes {
		return r.fail("truncated start timestamp at byte %d", r.at)
	}
	began := int64(binary.LittleEndian.Uint64(rest))
	if began == 0 || began >= int64(binary.LittleEndian.Uint64(first)) {
		return r.fail("invalid start timestamp %d at byte %d", began, r.at)
	}
	r.began = began
	r.at += startBytes
	return true
}

// starts tracks the start timestamp of a series in the fast decoding path, and counts the
// samples that carry it.
type starts struct {
	n     int
	began int64
}

// add records the start timestamp of a sample. It returns false if that differs from the series'
// earlier start timestamps, a case that only the slow path handles.
func (s *starts) add(start int64) bool {
	if s.n == 0 {
		s.began = start
	}
	s.n++
	return s.began == start
}

// start appends a start timestamp to a frame if the wanted callback accepts it. The
// start timestamp is omitted if it is not before the frame's first sample, or if that sample is a
// stale marker.
func (b *Batch) start(at, samples int, hash uint64, began int64, wanted func(uint64, int64) bool) {
	first := b.Frames[samples:]
	if Kind(b.Frames[at]) == Histograms {
		first, _, _ = cutEntry(first[entriesBytes:])
	} else if binary.LittleEndian.Uint64(first[8:]) == value.StaleNaN {
		return
	}
	if began >= int64(binary.LittleEndian.Uint64(first)) || !wanted(hash, began) {
		return
	}
	b.Frames[at] |= byte(hasStart)
	b.Frames = binary.LittleEndian.AppendUint64(b.Frames, uint64(began))
	b.Starts++
}

// Start returns the start timestamp of a series' first sample; 0 if there is none.
func (b *Batch) Start(s Series) int64 {
	frame := b.Frame(s)
	if Kind(frame[0])&hasStart == 0 {
		return 0
	}
	return int64(binary.LittleEndian.Uint64(frame[len(frame)-startBytes:]))
}

// run returns how many of the leading samples go into the next frame, and their start
// timestamp. If the boolean argument is true, a change of the start timestamp ends the frame.
func run(points []point, more bool) (n int, began int64) {
	most := min(len(points), FrameSamples)
	for n, began = 1, points[0].began; n < most; n++ {
		if next := points[n].began; more && next != 0 && next != began {
			break
		}
	}
	return n, began
}
