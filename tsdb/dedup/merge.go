package dedup

import (
	"cmp"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/packed"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// Series is a series as held by one store, or the merge of that series from several stores.
type Series struct {
	Lset   labels.Labels
	Chunks []Chunk
	// Period is the inclusive time range of the samples that the iterator returns.
	Period Period
	// Votes resolves conflicting values for the same timestamp by majority. If it is nil,
	// the greatest value wins.
	Votes *Votes
}

// Period is an inclusive time range in Unix milliseconds.
type Period struct{ MinTime, MaxTime int64 }

// Labels implements storage.Series.
func (r *Series) Labels() labels.Labels { return r.Lset }

// Iterator merges the chunks, which may overlap. It returns each timestamp once.
func (r *Series) Iterator(reuse chunkenc.Iterator) chunkenc.Iterator {
	m, ok := reuse.(*mergedIterator)
	if !ok {
		m = &mergedIterator{}
	}
	m.reset(r.Chunks, r.Period)
	m.votes, m.labels = r.Votes, r.Lset
	return m
}

// chunkRow iterates over a sequence of non-overlapping chunks.
type chunkRow struct {
	chunks []Chunk
	period Period
	it     chunkenc.Iterator // iterator over chunks[0]; nil until that chunk is opened
	kind   chunkenc.ValueType
	t      int64
	before int64 // time of the last sample that the row has passed
	first  bool  // whether the current sample is the first of its chunk
	err    error

	fh           *histogram.FloatHistogram // histogram buffer, reused for comparisons
	hasher       *vote.Hasher              // nil until the first conflict
	floats, span chunkenc.Iterator         // reused for float chunks
}

func (l *chunkRow) open(c Chunk) (chunkenc.Iterator, error) {
	if c.Encoding == chunkenc.EncXOR {
		var xor chunkenc.XORChunk
		xor.Reset(c.Data)
		l.floats = xor.Iterator(l.floats)
		return l.floats, nil
	}
	if c.Encoding == packed.EncSpan {
		l.span = packed.Span(c.Data).IteratorWithin(l.span, l.period.MinTime, l.period.MaxTime)
		return l.span, nil
	}
	other, err := chunkenc.FromData(c.Encoding, c.Data)
	if err != nil {
		return nil, err
	}
	return other.Iterator(nil), nil
}

// next advances to the next sample at or after t.
func (l *chunkRow) next(t int64) {
	for l.err == nil && len(l.chunks) > 0 {
		if l.first = l.it == nil; l.first {
			if l.chunks[0].MaxTime < t {
				l.t, l.chunks = l.chunks[0].MaxTime, l.chunks[1:]
				continue
			}
			if l.it, l.err = l.open(l.chunks[0]); l.err != nil {
				break
			}
		}
		for l.kind = l.it.Next(); l.kind != chunkenc.ValNone; l.kind = l.it.Next() {
			if l.before, l.t = l.t, l.it.AtT(); l.t >= t {
				return
			}
			l.first = false
		}
		l.err = l.it.Err()
		l.it, l.chunks = nil, l.chunks[1:]
	}
	l.kind, l.before = chunkenc.ValNone, l.t
}

// Sample classes. If replicas disagree on a sample's type, the higher class wins.
const (
	classStale = iota
	classFloat
	classHistogram
	classFloatHistogram
)

func (l *chunkRow) class() int {
	switch l.kind {
	case chunkenc.ValFloat:
		if _, v := l.it.At(); value.IsStaleNaN(v) {
			return classStale
		}
		return classFloat
	default:
		if l.fh == nil {
			// When passed nil, a chunk iterator returns slices that it shares with other callers,
			// which must not be reused. When passed a histogram, it copies into that histogram.
			l.fh = &histogram.FloatHistogram{}
		}
		_, l.fh = l.it.AtFloatHistogram(l.fh)
		if value.IsStaleNaN(l.fh.Sum) {
			return classStale
		}
		if l.kind == chunkenc.ValHistogram {
			return classHistogram
		}
		return classFloatHistogram
	}
}

// compare orders two samples with the same timestamp by their bit patterns. A stale marker is less
// than any value.
func (l *chunkRow) compare(o *chunkRow) int {
	a, b := l.class(), o.class()
	if a != b {
		return a - b
	}
	switch a {
	case classStale:
		return 0
	case classFloat:
		_, v := l.it.At()
		_, w := o.it.At()
		return cmp.Compare(math.Float64bits(v), math.Float64bits(w))
	default:
		return compareHistograms(l.fh, o.fh)
	}
}

func compareHistograms(a, b *histogram.FloatHistogram) int {
	bits := func(x, y float64) int { return cmp.Compare(math.Float64bits(x), math.Float64bits(y)) }
	if c := cmp.Or(bits(a.Count, b.Count), bits(a.Sum, b.Sum), cmp.Compare(a.Schema, b.Schema),
		bits(a.ZeroCount, b.ZeroCount), bits(a.ZeroThreshold, b.ZeroThreshold)); c != 0 {
		return c
	}
	span := func(x, y histogram.Span) int {
		return cmp.Or(cmp.Compare(x.Offset, y.Offset), cmp.Compare(x.Length, y.Length))
	}
	return cmp.Or(
		slices.CompareFunc(a.PositiveSpans, b.PositiveSpans, span),
		slices.CompareFunc(a.PositiveBuckets, b.PositiveBuckets, bits),
		slices.CompareFunc(a.NegativeSpans, b.NegativeSpans, span),
		slices.CompareFunc(a.NegativeBuckets, b.NegativeBuckets, bits),
		slices.CompareFunc(a.CustomValues, b.CustomValues, bits),
	)
}

// mergedIterator iterates over the chunks from several stores and returns each timestamp once.
type mergedIterator struct {
	rows           []*chunkRow
	period         Period
	current        *chunkRow // chunk sequence that holds the current sample; nil before the first sample and after the last
	sameChunk      bool      // whether the current histogram's chunk also has the series' previous sample
	differedAt     int64     // time of the last returned sample for which the rows differed
	exclusiveUntil int64     // time up to which only the current chunk sequence has samples, capped at the end of the queried range
	ended          bool
	plainFloat     bool    // whether the current chunk has only floats, and thus no start timestamps
	float          float64 // the current value, if it is a float
	votes          *Votes
	labels         labels.Labels

	singleRow chunkRow     // avoids an allocation in the common case that no chunks overlap
	rowsBuf   [1]*chunkRow // backing array for the rows field when no chunks overlap
	unpacked  []Chunk      // buffer for the chunks of a series that has spilled chunks
}

func (m *mergedIterator) reset(chunks []Chunk, p Period) {
	*m = mergedIterator{period: p, differedAt: math.MinInt64, singleRow: chunkRow{period: p, floats: m.singleRow.floats, span: m.singleRow.span}, unpacked: m.unpacked}
	if chunks = Unpack(chunks, &m.unpacked); Disjoint(chunks) {
		m.singleRow.chunks, m.singleRow.t = chunks, math.MinInt64
		m.rowsBuf[0] = &m.singleRow
		m.rows = m.rowsBuf[:]
		return
	}
	for _, row := range RowsOf(chunks) {
		m.rows = append(m.rows, &chunkRow{chunks: row, period: p, t: math.MinInt64})
	}
}

func (m *mergedIterator) Next() chunkenc.ValueType {
	if m.current == nil {
		return m.Seek(m.period.MinTime)
	}
	l, before := m.current, m.current.t
	if before == math.MaxInt64 {
		return m.end()
	}
	if before < m.exclusiveUntil { // fast path: no overlapping chunk has a sample at this time
		if kind := l.it.Next(); kind != chunkenc.ValNone {
			l.kind, l.before, l.first = kind, before, false
			if kind == chunkenc.ValFloat {
				l.t, m.float = l.it.At()
			} else {
				l.t = l.it.AtT()
			}
			if before < l.t && l.t <= m.exclusiveUntil {
				m.sameChunk = true
				return kind
			}
		}
	}
	return m.move(before + 1)
}

// millis is a timestamp in milliseconds. With a plain int64, go vet would mistake Seek for
// io.Seeker's method.
type millis = int64

func (m *mergedIterator) Seek(t millis) chunkenc.ValueType {
	t = max(t, m.period.MinTime)
	if m.current != nil && m.current.t >= t {
		return m.current.kind
	}
	return m.move(t)
}

// move advances to the first sample at or after t.
func (m *mergedIterator) move(t int64) chunkenc.ValueType {
	if m.ended {
		return chunkenc.ValNone
	}
	before, differ := m.current, false
	m.current = nil
	for _, l := range m.rows {
		if l.it == nil || l.t < t {
			l.next(t)
		}
		if l.err != nil {
			return m.end()
		}
		if l.kind == chunkenc.ValNone {
			continue
		}
		if m.current == nil || l.t < m.current.t {
			m.current, differ = l, false
		} else if l.t == m.current.t {
			order := l.compare(m.current)
			differ = differ || order != 0
			if order > 0 {
				m.current = l
			}
		}
	}
	if m.current == nil || m.current.t > m.period.MaxTime {
		return m.end()
	}
	if differ && m.votes != nil {
		m.current = m.votes.choose(m.labels, m.rows, m.current)
	}
	m.sameChunk = m.current.kind != chunkenc.ValFloat && m.preferSameChunk(before, differ)
	if differ {
		m.differedAt = m.current.t
	}
	m.plainFloat = m.current.chunks[0].HasFloats()
	if m.current.kind == chunkenc.ValFloat {
		_, m.float = m.current.it.At()
	}
	m.exclusiveUntil = m.period.MaxTime
	for _, l := range m.rows {
		if l != m.current && l.kind != chunkenc.ValNone {
			m.exclusiveUntil = min(m.exclusiveUntil, max(l.t, math.MinInt64+1)-1)
		}
	}
	return m.current.kind
}

// preferSameChunk switches to a row whose chunk has both the current sample and the series' previous
// sample, and reports whether there is one. Only such a chunk has a valid counter reset hint. Where the
// rows differ, only the winning row counts as having the sample; last is the row that won the last time.
func (m *mergedIterator) preferSameChunk(last *chunkRow, differ bool) bool {
	previous := m.current.before
	for _, l := range m.rows {
		previous = max(previous, l.before)
	}
	for _, l := range m.rows {
		hasCurrent := l == m.current || !differ && l.kind == m.current.kind && l.t == m.current.t
		hasPrevious := !l.first && l.before == previous && (l == last || previous != m.differedAt)
		if hasCurrent && hasPrevious {
			m.current = l
			return true
		}
	}
	return false
}

func (m *mergedIterator) end() chunkenc.ValueType {
	m.current, m.ended = nil, true
	return chunkenc.ValNone
}

func (m *mergedIterator) At() (int64, float64) { return m.current.t, m.float }

// AtHistogram returns the current histogram. If its chunk lacks the series' previous sample, the
// counter reset hint does not apply and is dropped.
//
// A chunk pads its histograms with empty buckets for its later samples, and changes() treats
// different padding as a change. Histograms from overlapping chunks are therefore copied and
// stripped of empty buckets.
func (m *mergedIterator) AtHistogram(h *histogram.Histogram) (int64, *histogram.Histogram) {
	if h == nil && len(m.rows) > 1 {
		h = &histogram.Histogram{}
	}
	t, h := m.current.it.AtHistogram(h)
	if len(m.rows) > 1 {
		h.Compact(0)
	}
	if !m.sameChunk && h.CounterResetHint != histogram.GaugeType {
		h.CounterResetHint = histogram.UnknownCounterReset
	}
	return t, h
}

func (m *mergedIterator) AtFloatHistogram(fh *histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	if fh == nil && len(m.rows) > 1 {
		fh = &histogram.FloatHistogram{}
	}
	t, fh := m.current.it.AtFloatHistogram(fh)
	if len(m.rows) > 1 {
		fh.Compact(0)
	}
	if !m.sameChunk && fh.CounterResetHint != histogram.GaugeType {
		fh.CounterResetHint = histogram.UnknownCounterReset
	}
	return t, fh
}

func (m *mergedIterator) AtT() int64 { return m.current.t }

func (m *mergedIterator) AtST() int64 {
	if m.plainFloat {
		return 0
	}
	return m.current.it.AtST()
}

func (m *mergedIterator) Err() error {
	for _, l := range m.rows {
		if l.err != nil {
			return l.err
		}
	}
	return nil
}

// MergeChunks returns an iterator that merges overlapping chunks in the same way as a query does.
// Each chunk's Ref is either 0 or has one bit for each member that holds the chunk. Of conflicting
// values for a timestamp, the majority's value wins (see vote.Poll), and the greatest in a tie. The
// iterator has a method Tied() bool, which reports whether there was a tie.
func MergeChunks(all []chunks.Meta) chunkenc.Iterator {
	return mergeWith(&Votes{Mode: CountVotes}, all)
}

// MergeWithQuorum returns a function like MergeChunks for a known write quorum.
func MergeWithQuorum(quorum int) func([]chunks.Meta) chunkenc.Iterator {
	return func(all []chunks.Meta) chunkenc.Iterator {
		return mergeWith(&Votes{Mode: CountVotes, Quorum: quorum}, all)
	}
}

// MergeGreatest is like MergeChunks, but the greatest value always wins, as in a query of the bucket.
func MergeGreatest(all []chunks.Meta) chunkenc.Iterator { return mergeWith(nil, all) }

func mergeWith(votes *Votes, all []chunks.Meta) chunkenc.Iterator {
	series := Series{Chunks: make([]Chunk, len(all)), Period: Period{math.MinInt64, math.MaxInt64}, Votes: votes}
	for i, m := range all {
		series.Chunks[i] = Chunk{m.MinTime, m.MaxTime, m.Chunk.Encoding(), false, uint32(m.Ref), m.Chunk.Bytes()}
	}
	return series.Iterator(nil)
}
