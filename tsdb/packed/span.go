package packed

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// EncSpan is the encoding of a Span. Only queries see it, and only if they ask for it.
const EncSpan chunkenc.Encoding = 130

// A Span is a chunk with the samples of several XOR chunks. It has their number in two bytes, the size of the column of
// times, that column, the exponent, the base and the column of values. Equal chunks give equal spans.
type Span []byte

// FromData is like chunkenc.FromData, but also accepts EncSpan.
func FromData(e chunkenc.Encoding, data []byte) (chunkenc.Chunk, error) {
	if e == EncSpan {
		return Span(data), nil
	}
	return chunkenc.FromData(e, data)
}

// Bytes implements chunkenc.Chunk.
func (s Span) Bytes() []byte { return s }

// Encoding implements chunkenc.Chunk.
func (Span) Encoding() chunkenc.Encoding { return EncSpan }

// NumSamples implements chunkenc.Chunk.
func (s Span) NumSamples() int { return int(binary.BigEndian.Uint16(s)) }

// Appender always fails.
func (Span) Appender() (chunkenc.Appender, error) { return nil, errors.ErrUnsupported }

// Compact does nothing.
func (Span) Compact() {}

// Reset does nothing, because no pool has spans.
func (Span) Reset([]byte) {}

// decoders serves short uses, because a Decoder has 8 kB of tables.
var decoders = sync.Pool{New: func() any { return &Decoder{} }}

// Chunks restores the original chunks. They have no reference.
func (s Span) Chunks() ([]chunks.Meta, error) {
	d := decoders.Get().(*Decoder)
	defer decoders.Put(d)
	if err := d.Decode(s, math.MinInt64, math.MaxInt64); err != nil {
		return nil, err
	}
	var all []chunks.Meta
	at := 0
	for _, count := range d.counts {
		end := at + int(count)
		all = append(all, chunks.Meta{MinTime: d.times[at], MaxTime: d.times[end-1], Chunk: d.restore(at, end)})
		at = end
	}
	return all, nil
}

// restore returns the XOR chunk of some samples of a whole span.
func (d *Decoder) restore(from, to int) chunkenc.Chunk {
	d.restored = appendXOR(d.restored[:0], d.times[from:to], d.values[from:to])
	c := &chunkenc.XORChunk{}
	c.Reset(slices.Clone(d.restored))
	return c
}

// Iterator implements chunkenc.Chunk.
func (s Span) Iterator(reuse chunkenc.Iterator) chunkenc.Iterator {
	return s.IteratorWithin(reuse, math.MinInt64, math.MaxInt64)
}

// IteratorWithin returns an iterator over the samples that Decoder.Decode selects.
func (s Span) IteratorWithin(reuse chunkenc.Iterator, mint, maxt int64) chunkenc.Iterator {
	it, ok := reuse.(*iterator)
	if !ok {
		it = &iterator{}
	}
	d := decoders.Get().(*Decoder)
	defer decoders.Put(d)
	it.err = d.Decode(s, mint, maxt)
	it.times = append(it.times[:0], d.Times...)
	it.bits = append(it.bits[:0], d.Bits...)
	it.at = -1
	return it
}

type iterator struct {
	times, bits []int64
	at          int
	err         error
}

func (it *iterator) Next() chunkenc.ValueType {
	if it.at+1 >= len(it.times) {
		return chunkenc.ValNone
	}
	it.at++
	return chunkenc.ValFloat
}

// millis keeps go vet from mistaking Seek for io.Seeker's method.
type millis = int64

func (it *iterator) Seek(t millis) chunkenc.ValueType {
	for it.at < 0 || it.times[it.at] < t {
		if it.Next() == chunkenc.ValNone {
			return chunkenc.ValNone
		}
	}
	return chunkenc.ValFloat
}

func (it *iterator) At() (int64, float64) {
	return it.times[it.at], math.Float64frombits(uint64(it.bits[it.at]))
}

func (it *iterator) AtT() int64 { return it.times[it.at] }
func (*iterator) AtST() int64   { return 0 }
func (it *iterator) Err() error { return it.err }

func (*iterator) AtHistogram(*histogram.Histogram) (int64, *histogram.Histogram) {
	panic("a span has no histograms")
}

func (*iterator) AtFloatHistogram(*histogram.FloatHistogram) (int64, *histogram.FloatHistogram) {
	panic("a span has no histograms")
}
