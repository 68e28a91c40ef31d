package wire

import "slices"

// Series describes a series of a batch.
type Series struct {
	// Hash is the xxhash64 of its labels.
	Hash uint64
	// Start and End delimit its frame in Batch.Frames.
	Start, End uint32
	// First is the index of its first sample in the batch, Samples their number.
	First, Samples uint32
}

// Batch is a write in canonical form, with counts of what was refused. The zero value is
// ready. Reset empties a used batch and keeps its memory.
type Batch struct {
	// Frames are the frames of all series, one after the other.
	Frames []byte
	Series []Series
	// Samples counts the samples, Histograms those that are native histograms.
	Samples, Histograms int
	// Starts counts the series that have a start timestamp.
	Starts int
	// Received counts all series that arrived, including refused ones.
	Received int
	// Oldest is the time of the oldest accepted sample before Limits.LateTime; 0 if there is
	// none.
	Oldest int64
	// Refused counts samples that can never be stored.
	Refused Refusals
	// Exemplars counts the exemplars, which have frames of their own. RefusedExemplars counts
	// those that can never be stored, which does not refuse the write.
	Exemplars        int
	RefusedExemplars Refusals
	// Metadata counts the descriptions of metric families, RefusedMetadata the invalid ones.
	// Descriptions has those that Limits.Describe selected.
	Metadata, RefusedMetadata int
	Descriptions              Descriptions
	// IgnoredExemplars and IgnoredMetadata count what arrived although only samples are
	// accepted.
	IgnoredExemplars, IgnoredMetadata int
	// Senders says who sent the series.
	Senders Senders

	received       int // samples, including refused ones
	labels         []label
	points         []point
	natives        []histogramEntry
	exemplars      []exemplarEntry
	exemplarLabels []label // of one of these
	entries        []byte  // of natives and examples
	fault          error   // of the first of them that is bad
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
	clear(b.labels[:cap(b.labels)]) // they reference the body, which is reused
	*b = Batch{
		Frames: b.Frames[:0], Series: b.Series[:0], Senders: Senders{Of: b.Senders.Of[:0]},
		labels: b.labels[:0], points: b.points[:0], natives: b.natives[:0], entries: b.entries[:0],
		exemplars: b.exemplars[:0], exemplarLabels: b.exemplarLabels[:0],
		Descriptions: Descriptions{Frames: b.Descriptions.Frames[:0], Series: b.Descriptions.Series[:0]},
		decoding:     b.decoding.kept(), symbols: symbols{at: b.symbols.kept()},
	}
}

// clearSeries empties the lists in which the slow path collects a series.
func (b *Batch) clearSeries() {
	b.labels, b.points, b.natives, b.entries = b.labels[:0], b.points[:0], b.natives[:0], b.entries[:0]
	b.exemplars, b.fault = b.exemplars[:0], nil
}

// collected is the number of samples collected of the series.
func (b *Batch) collected() int { return len(b.points) + len(b.natives) }

// keptEntries is how many bytes of entries a batch keeps for reuse.
const keptEntries = 64 << 10

// keptLabels is for how many labels a batch keeps memory.
const keptLabels = 256

// Items is the number of samples and exemplars.
func (b *Batch) Items() int { return b.Samples + b.Exemplars }

// Frame returns the frame of a series.
func (b *Batch) Frame(s Series) []byte { return b.Frames[s.Start:s.End] }

// Kind returns the kind of a series' samples.
func (b *Batch) Kind(s Series) Kind { return Kind(b.Frames[s.Start]) &^ hasStart }

// Text formats the labels of a series for people.
func (b *Batch) Text(s Series) string {
	r := NewReader(b.Frame(s))
	r.Next()
	return Text(r.Labels())
}

// begin reserves a header and about n bytes for a frame, and returns the offset of the frame.
func (b *Batch) begin(n int) int {
	start := len(b.Frames)
	b.Frames = slices.Grow(b.Frames, headerBytes+n)[:start+headerBytes]
	return start
}

// label and point are what the slow path collects of a series.
type (
	label struct{ name, value []byte }
	point struct {
		t     int64
		bits  uint64
		began int64 // its start timestamp; 0: none
	}
)
