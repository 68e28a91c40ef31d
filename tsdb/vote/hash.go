package vote

import (
	"encoding/binary"
	"math"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// Hasher identifies sample values, reusing its buffers.
type Hasher struct {
	histogram histogram.FloatHistogram
	buf       []byte
}

// At returns the bits of the iterator's current float, or a hash of its histogram. It ignores the
// properties that depend on the chunk's other samples: empty buckets, the counter reset hint and the
// type of a stale marker. Digests and rulings contain the result, so it must never change.
func (r *Hasher) At(it chunkenc.Iterator, kind chunkenc.ValueType) uint64 {
	if kind == chunkenc.ValFloat {
		_, v := it.At()
		return math.Float64bits(v)
	}
	_, h := it.AtFloatHistogram(&r.histogram)
	if value.IsStaleNaN(h.Sum) {
		return value.StaleNaN
	}
	h = h.Compact(0)
	r.buf = binary.AppendVarint(append(r.buf[:0], byte(kind)), int64(h.Schema))
	for _, spans := range [...][]histogram.Span{h.PositiveSpans, h.NegativeSpans} {
		r.buf = binary.AppendUvarint(r.buf, uint64(len(spans)))
		for _, s := range spans {
			r.buf = binary.AppendUvarint(binary.AppendVarint(r.buf, int64(s.Offset)), uint64(s.Length))
		}
	}
	for _, list := range [...][]float64{{h.Count, h.Sum, h.ZeroCount, h.ZeroThreshold}, h.PositiveBuckets, h.NegativeBuckets, h.CustomValues} {
		for _, v := range list {
			r.buf = binary.LittleEndian.AppendUint64(r.buf, math.Float64bits(v))
		}
	}
	return xxhash.Sum64(r.buf)
}
