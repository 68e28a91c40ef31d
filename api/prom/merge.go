package prom

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// chunk is a chunk that a store sent.
type chunk struct {
	mint, maxt int64
	encoding   chunkenc.Encoding
	// members has a bit for each member that has the chunk. It is set only while a query counts votes.
	members uint32
	data    []byte
}

// replica is a series as one store has it, or several replicas merged.
type replica struct {
	labels labels.Labels
	chunks []chunk
	// period bounds the samples that are shown, both ends inclusive.
	period period
	// votes decides between different values for one time. If it is nil, the greatest value is shown.
	votes *votes
}

type period struct{ mint, maxt int64 }

func (r *replica) Labels() labels.Labels { return r.labels }

// Iterator merges the chunks, which may overlap. It returns each timestamp once.
func (r *replica) Iterator(reuse chunkenc.Iterator) chunkenc.Iterator {
	m, ok := reuse.(*mergedIterator)
	if !ok {
		m = &mergedIterator{}
	}
	m.reset(r.chunks, r.period)
	m.votes = r.votes
	return m
}

func (c chunk) equal(o chunk) bool {
	return c.mint == o.mint && c.maxt == o.maxt && c.encoding == o.encoding && bytes.Equal(c.data, o.data)
}

// apart says whether chunks are in order and do not overlap.
func apart(all []chunk) bool {
	for i := range all[min(1, len(all)):] {
		if all[i+1].mint <= all[i].maxt {
			return false
		}
	}
	return true
}

// distinct sorts chunks in place, and keeps equal chunks once.
func distinct(all []chunk) []chunk {
	slices.SortFunc(all, func(a, b chunk) int {
		return cmp.Or(cmp.Compare(a.mint, b.mint), cmp.Compare(a.maxt, b.maxt),
			cmp.Compare(a.encoding, b.encoding), bytes.Compare(a.data, b.data))
	})
	out := all[:0]
	for _, c := range all {
		if n := len(out); n > 0 && out[n-1].equal(c) {
			out[n-1].members |= c.members
		} else {
			out = append(out, c)
		}
	}
	return out
}

// rowsOf arranges chunks in rows without overlap. Replicas often have equal chunks; those are
// kept once and decoded once.
func rowsOf(all []chunk) [][]chunk {
	var rows [][]chunk
next:
	for _, c := range distinct(slices.Clone(all)) {
		for i, row := range rows {
			if row[len(row)-1].maxt < c.mint {
				rows[i] = append(row, c)
				continue next
			}
		}
		rows = append(rows, []chunk{c})
	}
	return rows
}

// chunkRow iterates over chunks that do not overlap.
type chunkRow struct {
	chunks  []chunk
	it      chunkenc.Iterator // of chunks[0]; nil: not opened yet
	kind    chunkenc.ValueType
	t       int64
	skipped bool // the sample before this one in the chunk was not shown, or there is none
	err     error

	fh     *histogram.FloatHistogram // reused for comparisons
	floats chunkenc.Iterator         // reused for chunks of floats
}

func (l *chunkRow) open(c chunk) (chunkenc.Iterator, error) {
	if c.encoding == chunkenc.EncXOR {
		var xor chunkenc.XORChunk
		xor.Reset(c.data)
		l.floats = xor.Iterator(l.floats)
		return l.floats, nil
	}
	other, err := chunkenc.FromData(c.encoding, c.data)
	if err != nil {
		return nil, err
	}
	return other.Iterator(nil), nil
}

// next moves to the next sample at t or later.
func (l *chunkRow) next(t int64) {
	for l.err == nil && len(l.chunks) > 0 {
		if l.it == nil {
			if l.chunks[0].maxt < t {
				l.chunks = l.chunks[1:]
				continue
			}
			if l.it, l.err = l.open(l.chunks[0]); l.err != nil {
				break
			}
			l.skipped = true
		} else {
			l.skipped = false
		}
		for l.kind = l.it.Next(); l.kind != chunkenc.ValNone; l.kind = l.it.Next() {
			if l.t = l.it.AtT(); l.t >= t {
				return
			}
			l.skipped = true
		}
		l.err = l.it.Err()
		l.it, l.chunks = nil, l.chunks[1:]
	}
	l.kind = chunkenc.ValNone
}

// Kinds of samples. If replicas disagree on a sample, the greater kind wins.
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
			// Given nil, a chunk's iterator returns slices that it shares with every other caller, so they
			// must not be reused. Given a histogram, it copies into it.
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

// mergedIterator iterates over the chunks of several stores and returns each timestamp once.
type mergedIterator struct {
	rows      []*chunkRow
	period    period
	at        *chunkRow // nil before the first sample and after the last
	sameChunk bool      // the sample directly follows the one before it in the same chunk
	alone     int64     // up to when only the row at has samples, within the period
	ended     bool
	votes     *votes

	only  chunkRow     // the row of most series
	first [1]*chunkRow // it
}

func (m *mergedIterator) reset(chunks []chunk, p period) {
	*m = mergedIterator{period: p, only: chunkRow{floats: m.only.floats}}
	if apart(chunks) {
		m.only.chunks, m.only.t = chunks, math.MinInt64
		m.first[0] = &m.only
		m.rows = m.first[:]
		return
	}
	for _, row := range rowsOf(chunks) {
		m.rows = append(m.rows, &chunkRow{chunks: row, t: math.MinInt64})
	}
}

func (m *mergedIterator) Next() chunkenc.ValueType {
	if m.at == nil {
		return m.Seek(m.period.mint)
	}
	l, before := m.at, m.at.t
	if before == math.MaxInt64 {
		return m.end()
	}
	if before < m.alone { // as for nearly all samples
		if kind := l.it.Next(); kind != chunkenc.ValNone {
			if l.kind, l.t, l.skipped = kind, l.it.AtT(), false; before < l.t && l.t <= m.alone {
				m.sameChunk = true
				return kind
			}
		}
	}
	return m.move(before + 1)
}

// millis is a time in milliseconds. With plain int64, go vet would take Seek for io.Seeker's.
type millis = int64

func (m *mergedIterator) Seek(t millis) chunkenc.ValueType {
	t = max(t, m.period.mint)
	if m.at != nil && m.at.t >= t {
		return m.at.kind
	}
	return m.move(t)
}

// move goes to the first sample at t or later.
func (m *mergedIterator) move(t int64) chunkenc.ValueType {
	if m.ended {
		return chunkenc.ValNone
	}
	before, differ := m.at, false
	m.at = nil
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
		if m.at == nil || l.t < m.at.t {
			m.at, differ = l, false
		} else if l.t == m.at.t {
			order := l.compare(m.at)
			if differ = differ || order != 0; order > 0 {
				m.at = l
			}
		}
	}
	if m.at == nil || m.at.t > m.period.maxt {
		return m.end()
	}
	if differ && m.votes != nil {
		m.at = m.votes.choose(m.rows, m.at)
	}
	m.sameChunk, m.alone = before == m.at && !m.at.skipped, m.period.maxt
	for _, l := range m.rows {
		if l != m.at && l.kind != chunkenc.ValNone {
			m.alone = min(m.alone, max(l.t, math.MinInt64+1)-1)
		}
	}
	return m.at.kind
}

func (m *mergedIterator) end() chunkenc.ValueType {
	m.at, m.ended = nil, true
	return chunkenc.ValNone
}

func (m *mergedIterator) At() (int64, float64) { return m.at.it.At() }

// AtHistogram returns the current histogram. If the sample before came from another chunk, the
// hint about counter resets does not apply and is dropped.
//
// A chunk pads its histograms with empty buckets for its later samples, and changes() takes different
// padding for a change. So histograms of overlapping chunks are copied and lose their empty buckets.
func (m *mergedIterator) AtHistogram(h *histogram.Histogram) (int64, *histogram.Histogram) {
	if h == nil && len(m.rows) > 1 {
		h = &histogram.Histogram{}
	}
	t, h := m.at.it.AtHistogram(h)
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
	t, fh := m.at.it.AtFloatHistogram(fh)
	if len(m.rows) > 1 {
		fh.Compact(0)
	}
	if !m.sameChunk && fh.CounterResetHint != histogram.GaugeType {
		fh.CounterResetHint = histogram.UnknownCounterReset
	}
	return t, fh
}

func (m *mergedIterator) AtT() int64  { return m.at.t }
func (m *mergedIterator) AtST() int64 { return m.at.it.AtST() }

func (m *mergedIterator) Err() error {
	for _, l := range m.rows {
		if l.err != nil {
			return l.err
		}
	}
	return nil
}
