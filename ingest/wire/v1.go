package wire

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/proto/splitmeta"
)

// Limits holds the limits and options for decoding a request. A size or count limit of 0 means
// unlimited.
type Limits struct {
	// Series and Samples limit the numbers of series and samples in the whole request.
	Series, Samples int
	// Bytes limits the total size of the encoded series (frames). A limit on the body is not
	// enough, because a sample can take two bytes in a body but takes sixteen in a frame.
	Bytes int
	// Grow, if not nil, is called when the encoded series exceed the Bytes limit. It returns the
	// number of additional bytes allowed; an error aborts decoding.
	Grow func(bytes int) (int, error)
	// Names limits the number of labels per series. NameLength and ValueLength limit the bytes of
	// each label name and value.
	Names, NameLength, ValueLength int
	// AllowNoName accepts series without a metric name, because relabelling may add one.
	AllowNoName bool
	// Describe selects the metadata entries to keep; nil keeps all. Its argument points into the
	// body.
	Describe func(Metadata) bool
	// Sender is the request's shared sender, if any. If it has a token, remote write 1.0 metadata is stored under it.
	Sender splitmeta.Sender
	// SplitLabel is the label that names the tenant of a series and of its metadata, or "".
	SplitLabel string
	// SplitValue, if not "", replaces the value of SplitLabel for all metadata.
	SplitValue string
	// Starts reports whether to keep a start timestamp of the series with the given hash. If it is
	// nil, all start timestamps are dropped.
	Starts func(hash uint64, start int64) bool
	// MinTime and MaxTime are the oldest and newest accepted sample times, in Unix
	// milliseconds.
	MinTime, MaxTime int64
	// LateTime is the timestamp before which an accepted sample counts as late. Batch.Oldest
	// records the oldest late sample.
	LateTime int64
	// Grouping, if not nil, identifies the HA sender of each series.
	Grouping *Grouping
}

// TooLarge is the error for a request that exceeds a per-request limit.
type TooLarge struct {
	What  string
	Limit int
}

func (e *TooLarge) Error() string { return fmt.Sprintf("more than %d %s", e.Limit, e.What) }

// WalkV1 encodes the series of a decompressed remote write 1.0 body (prometheus.WriteRequest) as
// frames in b, which must be empty. It fails with ErrFraming or TooLarge, and b is then unusable.
// Invalid series and samples are counted in b.Refused, and the rest are kept. Afterwards b does not
// reference the body, except in scratch memory that Reset clears.
//
// https://prometheus.io/docs/specs/prw/remote_write_spec/
func WalkV1(body []byte, lim Limits, b *Batch) error {
	w := walker{b: b, lim: unlimited(lim)}
	f := fields{b: body, end: len(body)}
	for len(f.b) > 0 {
		if !fastField(&f) && !f.next() {
			return f.err
		}
		var err error
		switch {
		case f.number != 1 && f.number != 3:
		case !f.expect(wireBytes):
			return f.err
		case f.number == 1:
			err = w.walkSeries(f.bytes, f.end-len(f.b))
		default:
			err = w.describeV1(f.sub())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// WalkSeries is like WalkV1, but takes the encoded TimeSeries messages of a body.
func WalkSeries(series [][]byte, lim Limits, b *Batch) error {
	w := walker{b: b, lim: unlimited(lim)}
	for _, ts := range series {
		if err := w.walkSeries(ts, len(ts)); err != nil {
			return err
		}
	}
	return nil
}

// maxFrames bounds Batch.Frames, because offsets are 32-bit numbers.
const maxFrames = 1 << 31

func unlimited(lim Limits) Limits {
	const most = 1 << 62
	for _, l := range []*int{&lim.Series, &lim.Samples, &lim.Names, &lim.NameLength, &lim.ValueLength} {
		if *l <= 0 {
			*l = most
		}
	}
	if lim.Bytes <= 0 || lim.Bytes > maxFrames {
		lim.Bytes = maxFrames
	}
	if lim.MaxTime == 0 {
		lim.MaxTime = most
	}
	lim.LateTime = max(lim.LateTime, lim.MinTime)
	return lim
}

// walker encodes the series of one body as frames. It tries a fast path for the encoding that
// senders normally use. The slow path decodes everything else as Prometheus does, and produces the
// same bytes.
type walker struct {
	b            *Batch
	lim          Limits
	series       int
	symbols      *symbols // symbol table of a remote write 2.0 request; nil for 1.0
	starts       starts   // start timestamps of the series being decoded in the fast path
	name         []byte   // metric name of the series being decoded in the remote write 2.0 fast path
	meta, metaOf []byte   // encoded Metadata and metric name of the previous series
	tenant       []byte   // like name, for the value of Limits.SplitLabel
	metaTenant   []byte   // like metaOf, for the value of Limits.SplitLabel
	family       []byte   // buffer for a family name with the prefix of Limits.Sender
	tenantBytes  int      // total length of Descriptions.Tenants
	splitBytes   int      // total length of the Descriptions.Frames that have a tenant
	// work counts the bytes of decoded labels towards the request's size limit, even for
	// refused series, because a one-byte symbol reference can expand to a megabyte.
	work    int
	senders senderFinder
	// isChecked is true if the current labels are sorted, distinct, not empty and in UTF-8.
	isChecked bool
}

// walkSeries encodes one TimeSeries message of either protocol version. end is the offset in the
// body at which the message ends.
func (w *walker) walkSeries(ts []byte, end int) error {
	if err := w.begin(); err != nil {
		return err
	}
	if w.symbols == nil && w.fastV1(ts) || w.symbols != nil && w.fastV2(ts) {
		return w.end()
	}
	if err := w.slow(ts, end); err != nil {
		return err
	}
	return w.end()
}

// begin counts a new series, and fails if the request has too many series.
func (w *walker) begin() error {
	w.b.Received++
	if w.series++; w.series > w.lim.Series {
		return &TooLarge{"series in a request", w.lim.Series}
	}
	return nil
}

// end checks the request's sample and size limits after each series.
func (w *walker) end() error {
	b := w.b
	if b.received > w.lim.Samples {
		return &TooLarge{"samples in a request", w.lim.Samples}
	}
	for max(len(b.Frames), w.work/4) > w.lim.Bytes {
		if w.lim.Grow == nil {
			return &TooLarge{"bytes of series in a request", w.lim.Bytes}
		}
		more, err := w.lim.Grow(w.lim.Bytes)
		if err != nil {
			return err
		}
		w.lim.Bytes += more
	}
	return nil
}

// fastV1 handles a series in the encoding that all known senders use: sorted, non-empty labels
// followed by samples, and no other fields. For any other series it changes nothing and returns
// false, and the slow path takes over.
func (w *walker) fastV1(ts []byte) bool {
	b := w.b
	start := b.begin(len(ts))
	if p, ok := w.fastLabels(ts); ok {
		labels := len(b.Frames) - start - headerBytes
		rest, n, ok := w.fastSamples(ts[p:])
		if ok && len(rest) == 0 {
			w.finish(start, labels, n)
			return true
		}
	}
	b.Frames = b.Frames[:start]
	return false
}

// fastLabels appends the labels to the frame and returns the offset in ts at which they end. Names
// and values of up to 127 bytes have the same length prefix in protobuf and in a frame.
func (w *walker) fastLabels(ts []byte) (int, bool) {
	dst := w.b.Frames
	labels := len(dst)
	var prev []byte
	p, names, named := 0, 0, w.lim.AllowNoName
	for p+1 < len(ts) && ts[p] == 0x0a {
		l := int(ts[p+1])
		p += 2
		if l >= 0x80 {
			if p >= len(ts) || ts[p] >= 0x80 {
				return 0, false
			}
			l = l&0x7f | int(ts[p])<<7
			p++
		}
		if l > len(ts)-p || l < 6 {
			return 0, false
		}
		m := ts[p : p+l]
		p += l
		n := int(m[1])
		if m[0] != 0x0a || n == 0 || n >= 0x80 || n+4 > len(m) || n > w.lim.NameLength {
			return 0, false
		}
		name, tail := m[2:2+n], m[2+n:]
		if tail[0] != 0x12 || prev != nil && prev[0] >= name[0] && bytes.Compare(prev, name) >= 0 {
			return 0, false
		}
		prev = name
		names++
		named = named || string(name) == "__name__"
		dst = append(dst, m[1:2+n]...)
		if v := int(tail[1]); v < 0x80 {
			if v == 0 || v != len(tail)-2 || v > w.lim.ValueLength {
				return 0, false
			}
			dst = append(dst, tail[1:]...)
			continue
		}
		v, k := binary.Uvarint(tail[1:])
		// An empty value can also have a non-minimal, two-byte length prefix.
		if k <= 0 || v == 0 || v != uint64(len(tail)-1-k) || v > uint64(w.lim.ValueLength) || v > maxString {
			return 0, false
		}
		dst = appendString(dst, tail[1+k:])
	}
	w.b.Frames = dst
	return p, named && names <= w.lim.Names && len(dst)-labels <= MaxLabelBytes && validUTF8(dst[labels:])
}

// sampleCounts counts the received samples of a series, and the samples refused for their
// timestamps.
type sampleCounts struct {
	received int
	ages
}

// fastSamples encodes the protobuf samples at the start of s into the current frame, and returns
// the remaining bytes of s.
func (w *walker) fastSamples(s []byte) (rest []byte, n sampleCounts, ok bool) {
	w.starts = starts{}
	dst := w.b.Frames
	for len(s) > 0 && s[0] == 0x12 {
		if len(s) < 2 || s[1] >= 0x80 || int(s[1]) > len(s)-2 {
			return nil, n, false
		}
		m := s[2 : 2+s[1]]
		s = s[2+s[1]:]
		var bits uint64
		if len(m) >= 9 && m[0] == 0x09 {
			bits = binary.LittleEndian.Uint64(m[1:9])
			m = m[9:]
		}
		var t int64
		if len(m) > 0 {
			u, k := binary.Uvarint(m[1:])
			if m[0] != 0x10 || k <= 0 {
				return nil, n, false
			}
			if k != len(m)-1 {
				if start, ok := w.startTime(m[1+k:]); !ok || w.lim.Starts != nil && !w.starts.add(start) {
					return nil, n, false
				}
			}
			t = int64(u)
		}
		if n.received++; n.received > FrameSamples {
			return nil, n, false
		}
		switch {
		case t < w.lim.LateTime && w.tooOld(t):
			n.addOld(t)
		case t > w.lim.MaxTime:
			n.addYoung(t)
		default:
			dst = appendSample(dst, t, bits)
			w.b.Newest = max(w.b.Newest, t)
		}
	}
	w.b.Frames = dst
	return s, n, w.starts.n == 0 || w.starts.n == n.received
}

// tooOld reports whether a late sample (older than Limits.LateTime) is too old to be accepted.
// Otherwise it updates Batch.Oldest, the timestamp of the oldest accepted late sample.
func (w *walker) tooOld(t int64) bool {
	if t < w.lim.MinTime {
		return true
	}
	if b := w.b; b.Oldest == 0 || t < b.Oldest {
		b.Oldest = t
	}
	return false
}

// startTime returns the start timestamp if m consists of exactly one start timestamp field.
func (w *walker) startTime(m []byte) (int64, bool) {
	if w.symbols == nil || m[0] != 0x18 {
		return 0, false
	}
	start, k := binary.Uvarint(m[1:])
	return int64(start), k > 0 && k == len(m)-1
}

// finish counts the series' received and refused samples, and completes its frame, which begins at
// the given offset.
func (w *walker) finish(start, labels int, n sampleCounts) {
	b := w.b
	shown := b.Frames[start+headerBytes : start+headerBytes+labels]
	show := func() string { return Text(shown) }
	b.Refused.addAges(n.ages, show)
	b.received += n.received
	w.close(Floats, start, labels, n.received-n.old-n.young, w.starts.began)
}

// close completes the frame that begins at the given offset, or drops the frame if it has no
// samples. The began argument is the start timestamp of its first sample, or 0 if there is none.
func (w *walker) close(kind Kind, start, labels, samples int, began int64) {
	b := w.b
	if samples == 0 {
		b.Frames = b.Frames[:start]
		return
	}
	if w.lim.Grouping != nil {
		counted := samples
		if kind == Exemplars {
			counted = 0
		}
		labels = w.takeSender(start+headerBytes, labels, counted)
	}
	frame := b.Frames[start:]
	hash := xxhash.Sum64(frame[headerBytes : headerBytes+labels])
	putHeader(frame, kind, hash, labels, samples)
	if began != 0 && w.lim.Starts != nil {
		b.start(start, start+headerBytes+labels, hash, began, w.lim.Starts)
	}
	b.Series = append(b.Series, Series{
		Hash: hash, Start: uint32(start), End: uint32(len(b.Frames)),
		First: uint32(b.Items()), Samples: uint32(samples),
	})
	if kind == Exemplars {
		b.Exemplars += samples
	} else {
		b.Samples += samples
	}
}
