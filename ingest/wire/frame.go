package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// A frame encodes one series of a write. Frames are concatenated without padding,
// and numbers are little-endian.
//
//	 0      1              9           13            17
//	┌──────┬──────────────┬───────────┬─────────────┬──────────┬─────────────────┐
//	│ kind │ hash         │ length of │ number of   │ labels … │ samples …       │
//	│ 1    │ 8            │ labels 4  │ samples 4   │          │ 16 each         │
//	└──────┴──────────────┴───────────┴─────────────┴──────────┴─────────────────┘
//
//	kind     1: float samples, 2: native histograms, 3: exemplars, 4: metadata
//	hash     xxhash64 of the labels
//	labels   for each label, names strictly ascending: name, value. Each is prefixed
//	         with its length: 1 byte, or the byte 255 followed by 3 bytes.
//	         This is the in-memory format of labels.Labels (stringlabels).
//	samples  time in Unix milliseconds, 8 bytes; value, 8 bytes
//
// The header's lengths have a fixed width because they are known only after the
// labels that follow them have been written.
//
// In frames of the other kinds, items vary in length and are encoded as entries:
//
//	┌───────────────────┬────────┬─────────┬────────┬─────────┐
//	│ total size of the │ length │ entry … │ length │ entry … │
//	│ entries 4         │ varint │         │ varint │         │ …
//	└───────────────────┴────────┴─────────┴────────┴─────────┘
//
// The entries are described in native.go, exemplar.go and metadata.go.
//
// A frame of kind 1 or 2 may end with the start timestamp of its first sample, in
// Unix milliseconds, 8 bytes. The highest bit of its kind is then set; see start.go.
const (
	headerBytes  = 17
	sampleBytes  = 16
	entriesBytes = 4 // size of the length field that precedes a frame's entries

	// FrameSamples is the maximum number of samples in a frame. A series with more samples gets
	// several frames, so that a frame always fits into a message between nodes.
	FrameSamples = 8192
	// MaxLabelBytes is the maximum size of a series' labels, regardless of the tenant's limits. It
	// also keeps a frame within the size of a message.
	MaxLabelBytes = 1 << 20
)

// Kind is the kind of a frame's samples.
type Kind uint8

// The frame kinds. Their values are part of the protocol between nodes.
const (
	Floats     Kind = 1
	Histograms Kind = 2
	Exemplars  Kind = 3
	// Descriptors is the kind of frames that hold metric metadata.
	Descriptors Kind = 4

	newestKind = Descriptors
)

// partBytes is the maximum size of a frame's encoded histograms or exemplars. A series with more
// data is split into several frames.
const partBytes = 1 << 20

// ErrFrame means that data is not a valid sequence of frames.
var ErrFrame = errors.New("malformed frame")

// Reader iterates over frames. Invalid bytes end the iteration with an error.
type Reader struct {
	frames []byte
	at     int // offset of the next frame
	start  int // offset of the current frame

	hash    uint64
	labels  []byte
	samples []byte // samples of the current frame if it holds floats
	entries []byte // encoded histograms, exemplars or metadata of the current frame; nil if it holds floats
	count   int    // number of histograms, exemplars or metadata entries in the current frame
	began   int64  // start timestamp; 0 if there is none
	next    int    // byte offset of the next unread item within the current frame's samples or entries
	err     error
}

// NewReader returns a Reader of frames, which it does not copy.
func NewReader(frames []byte) *Reader {
	r := &Reader{}
	r.Init(frames)
	return r
}

// Init resets the Reader to read the given frames.
func (r *Reader) Init(frames []byte) { *r = Reader{frames: frames} }

// Reset goes back to the first frame.
func (r *Reader) Reset() { r.Init(r.frames) }

// Next advances to the next frame. It returns false at the end and after an error.
func (r *Reader) Next() bool {
	if r.err != nil || r.at >= len(r.frames) {
		return false
	}
	f := r.frames[r.at:]
	if len(f) < headerBytes {
		return r.fail("truncated header at byte %d", r.at)
	}
	kind := Kind(f[0])
	if kind&^hasStart != Floats {
		return r.nextEntries(f)
	}
	labels := int(binary.LittleEndian.Uint32(f[9:13]))
	samples := int(binary.LittleEndian.Uint32(f[13:17]))
	if labels > MaxLabelBytes || samples > FrameSamples || labels+samples*sampleBytes > len(f)-headerBytes {
		return r.fail("invalid sizes (%d bytes of labels, %d samples) at byte %d", labels, samples, r.at)
	}
	r.start = r.at
	r.hash = binary.LittleEndian.Uint64(f[1:9])
	r.labels = f[headerBytes : headerBytes+labels : headerBytes+labels]
	end := headerBytes + labels + samples*sampleBytes
	r.samples = f[headerBytes+labels : end : end]
	if r.entries != nil {
		r.entries, r.count = nil, 0
	}
	r.next, r.began = 0, 0
	r.at += end
	return kind == Floats || r.nextStart(r.samples)
}

// nextEntries implements Next for frames that do not contain floats.
func (r *Reader) nextEntries(f []byte) bool {
	labels := int(binary.LittleEndian.Uint32(f[9:13]))
	count := int(binary.LittleEndian.Uint32(f[13:17]))
	if labels > MaxLabelBytes || count > FrameSamples || labels > len(f)-headerBytes {
		return r.fail("invalid sizes (%d bytes of labels, %d entries) at byte %d", labels, count, r.at)
	}
	begin := headerBytes + labels
	size := entriesEnd(f[begin:], count)
	kind := Kind(f[0])
	if size == 0 || kind == 0 || kind > newestKind && kind != Histograms|hasStart {
		return r.fail("invalid kind or entries (kind %d, %d entries) at byte %d", kind, count, r.at)
	}
	r.start = r.at
	r.hash = binary.LittleEndian.Uint64(f[1:9])
	r.labels = f[headerBytes:begin:begin]
	r.samples, r.next, r.count, r.began = nil, 0, count, 0
	r.entries = f[begin+entriesBytes : begin+size : begin+size]
	r.at += begin + size
	if kind&hasStart == 0 {
		return true
	}
	first, _, _ := cutEntry(r.entries)
	return r.nextStart(first)
}

// entriesEnd returns the offset in f at which a list of n length-prefixed entries ends, or 0 if the
// list is malformed.
func entriesEnd(f []byte, n int) int {
	if len(f) < entriesBytes {
		return 0
	}
	size := int(binary.LittleEndian.Uint32(f))
	f = f[entriesBytes:]
	if size > len(f) {
		return 0
	}
	for f = f[:size]; len(f) > 0; n-- {
		_, rest, ok := cutEntry(f)
		if !ok || n == 0 {
			return 0
		}
		f = rest
	}
	if n != 0 {
		return 0
	}
	return entriesBytes + size
}

// cutEntry splits f into its first length-prefixed entry and the remaining bytes. It returns false
// if f is empty or the entry is truncated.
func cutEntry(f []byte) (entry, rest []byte, ok bool) {
	n, k := binary.Uvarint(f)
	if k <= 0 || n > uint64(len(f)-k) {
		return nil, nil, false
	}
	end := k + int(n)
	return f[k:end:end], f[end:], true
}

func (r *Reader) fail(format string, args ...any) bool {
	r.err = fmt.Errorf("%w: "+format, append([]any{ErrFrame}, args...)...)
	r.labels, r.samples, r.entries, r.count, r.began = nil, nil, nil, 0, 0
	return false
}

// Err returns the error that ended the iteration.
func (r *Reader) Err() error { return r.err }

// Frame returns the current frame.
func (r *Reader) Frame() []byte { return r.frames[r.start:r.at] }

// Labels returns the encoded labels of the current frame, without copying them.
func (r *Reader) Labels() []byte { return r.labels }

// Hash returns the xxhash64 of the current frame's labels, as stored in the frame header.
func (r *Reader) Hash() uint64 { return r.hash }

// Kind returns the kind of the current frame's samples.
func (r *Reader) Kind() Kind {
	if r.entries == nil {
		return Floats
	}
	return Kind(r.frames[r.start]) &^ hasStart
}

// Samples returns the number of samples of the current frame, of any kind.
func (r *Reader) Samples() int { return len(r.samples)/sampleBytes + r.count }

// entry returns the next encoded histogram, exemplar or metadata entry of the current
// frame, or false if there is none.
func (r *Reader) entry() ([]byte, bool) {
	if r.entries == nil {
		return nil, false
	}
	e, rest, ok := cutEntry(r.entries[r.next:])
	if ok {
		r.next = len(r.entries) - len(rest)
	}
	return e, ok
}

// Sample returns the next float sample of the frame; false at the end.
func (r *Reader) Sample() (t int64, v float64, ok bool) {
	s := r.samples
	i := r.next
	if i+sampleBytes > len(s) {
		return 0, 0, false
	}
	r.next = i + sampleBytes
	s = s[i : i+sampleBytes]
	return int64(binary.LittleEndian.Uint64(s)), math.Float64frombits(binary.LittleEndian.Uint64(s[8:])), true
}

// Time returns the time of the next sample of the frame, float or native histogram, and skips its
// value; false at the end, and for other kinds.
func (r *Reader) Time() (t int64, ok bool) {
	if r.Kind() != Histograms {
		t, _, ok = r.Sample()
		return t, ok
	}
	e, ok := r.entry()
	if !ok || len(e) < 8 {
		return 0, false
	}
	return int64(binary.LittleEndian.Uint64(e)), true
}

func putHeader(frame []byte, kind Kind, hash uint64, labels, samples int) {
	_ = frame[headerBytes-1]
	frame[0] = byte(kind)
	binary.LittleEndian.PutUint64(frame[1:], hash)
	binary.LittleEndian.PutUint32(frame[9:], uint32(labels))
	binary.LittleEndian.PutUint32(frame[13:], uint32(samples))
}

func appendSample(dst []byte, t int64, bits uint64) []byte {
	dst = binary.LittleEndian.AppendUint64(dst, uint64(t))
	return binary.LittleEndian.AppendUint64(dst, bits)
}
