package wire

import "slices"

// Series describes a series of a batch.
type Series struct {
	// Hash is the xxhash64 of the series' encoded labels.
	Hash uint64
	// Start and End delimit the series' frame in Batch.Frames.
	Start, End uint32
	// First is the index of the series' first sample in the batch, and Samples is its number of
	// samples.
	First, Samples uint32
}

// Batch is a decoded write in a protocol-independent form, with counts of the refused data. The
// zero value is ready to use. Reset empties a batch and keeps its memory.
type Batch struct {
	// Frames holds the concatenated frames of all series.
	Frames []byte
	Series []Series
	// Samples counts all samples, and Histograms counts the samples that are native histograms.
	Samples, Histograms int
	// Starts counts the series that have a start timestamp.
	Starts int
	// Received counts all series that arrived, including refused ones.
	Received int
	// Oldest is the timestamp of the oldest accepted sample that counts as late, because it is
	// older than Limits.LateTime. It is 0 if no sample is late.
	Oldest int64
	// Newest is the newest timestamp of a sample that is neither too old nor too far in the future.
	Newest int64
	// Arrival is the timestamp that samples without their own have got, or 0 if there are none.
	Arrival int64
	// Refused counts the permanently refused samples.
	Refused Refusals
	// Exemplars counts the exemplars, which have separate frames. RefusedExemplars counts the
	// invalid exemplars, which do not fail the write.
	Exemplars        int
	RefusedExemplars Refusals
	// Metadata counts the valid metadata entries, and RefusedMetadata the invalid ones.
	// Descriptions holds the encoded entries that the Limits.Describe callback chose to keep.
	Metadata, RefusedMetadata int
	Descriptions              Descriptions
	// IgnoredExemplars counts the exemplars of OTLP that have no value or belong to a gauge.
	IgnoredExemplars int
	// Senders identifies the HA sender of each series.
	Senders Senders

	received       int // number of samples received, including refused samples
	labels         []label
	points         []point
	natives        []histogramEntry
	exemplars      []exemplarEntry
	exemplarLabels []label // labels of the exemplar being decoded
	entries        []byte  // encoded native histograms and exemplars of the series being decoded
	fault          error   // validation error of the series' first invalid histogram
	decoding       decoding
	symbols        symbols
}

// Reset empties the batch.
func (b *Batch) Reset() {
	if cap(b.labels) > keptLabels || cap(b.points) > FrameSamples {
		b.labels, b.points = nil, nil
	}
	if cap(b.natives) > FrameSamples || cap(b.entries) > keptEntries {
		b.natives, b.entries = nil, nil
	}
	if cap(b.exemplars) > FrameSamples {
		b.exemplars = nil
	}
	if cap(b.Descriptions.Frames) > keptEntries {
		b.Descriptions = Descriptions{}
	}
	clear(b.exemplarLabels[:cap(b.exemplarLabels)])
	clear(b.labels[:cap(b.labels)]) // drop the labels' references to the request body, whose buffer is reused
	*b = Batch{
		Frames: b.Frames[:0], Series: b.Series[:0], Senders: Senders{Of: b.Senders.Of[:0]},
		labels: b.labels[:0], points: b.points[:0], natives: b.natives[:0], entries: b.entries[:0],
		exemplars: b.exemplars[:0], exemplarLabels: b.exemplarLabels[:0],
		Descriptions: Descriptions{Frames: b.Descriptions.Frames[:0], Series: b.Descriptions.Series[:0], Tenants: b.Descriptions.Tenants[:0]},
		decoding:     b.decoding.kept(), symbols: symbols{at: b.symbols.kept()},
	}
}

// clearSeries empties the scratch lists in which the slow decoding path collects the labels,
// samples and exemplars of one series.
func (b *Batch) clearSeries() {
	b.labels, b.points, b.natives, b.entries = b.labels[:0], b.points[:0], b.natives[:0], b.entries[:0]
	b.exemplars, b.fault = b.exemplars[:0], nil
}

// collected returns the number of float and histogram samples decoded so far for the current
// series.
func (b *Batch) collected() int { return len(b.points) + len(b.natives) }

// keptEntries is the size, in bytes, of the largest buffer of encoded histograms, exemplars or
// metadata that Batch.Reset keeps for reuse.
const keptEntries = 64 << 10

// keptLabels is the largest label slice capacity that Reset keeps for reuse.
const keptLabels = 256

// Items returns the number of samples and exemplars.
func (b *Batch) Items() int { return b.Samples + b.Exemplars }

// Frame returns the frame of a series.
func (b *Batch) Frame(s Series) []byte { return b.Frames[s.Start:s.End] }

// Kind returns the kind of a series' samples.
func (b *Batch) Kind(s Series) Kind { return Kind(b.Frames[s.Start]) &^ hasStart }

// FirstTime returns the timestamp of a series' first sample.
func (b *Batch) FirstTime(s Series) int64 {
	var r Reader
	r.Init(b.Frame(s))
	r.Next()
	t, _ := r.Time()
	return t
}

// Text formats the labels of a series for error messages.
func (b *Batch) Text(s Series) string {
	r := NewReader(b.Frame(s))
	r.Next()
	return Text(r.Labels())
}

// Metric returns the metric name of a series, or "" if it has none.
func (b *Batch) Metric(s Series) string {
	r := NewReader(b.Frame(s))
	r.Next()
	for name, rest, ok := nextString(r.Labels()); ok; name, rest, ok = nextString(rest) {
		var value []byte
		value, rest, _ = nextString(rest)
		if string(name) == "__name__" {
			return string(value)
		}
	}
	return ""
}

// begin reserves a header and about n bytes for a frame, and returns the offset of the frame.
func (b *Batch) begin(n int) int {
	start := len(b.Frames)
	b.Frames = slices.Grow(b.Frames, headerBytes+n)[:start+headerBytes]
	return start
}

// label and point hold a decoded label and a decoded float sample until their series is
// validated and encoded.
type (
	label struct{ name, value []byte }
	point struct {
		t     int64
		bits  uint64
		began int64 // start timestamp; 0 if there is none
	}
)
