package estimate

import (
	"math/bits"

	"github.com/prometheus/prometheus/model/histogram"
)

// maxBucketWords limits the number of 64-bucket bitmaps in a bucketSet, and thus its memory.
// Histogram buckets that do not fit are counted again every time they are added.
const maxBucketWords = 256

// bucketSet measures the union of the buckets of several histograms, which is the set of buckets in
// their sum.
type bucketSet struct {
	words map[bucketWord]uint64 // bitmaps with one bit per histogram bucket
	bytes float64               // size of a histogram's buckets and spans if it had all buckets in the set
}

// bucketWord identifies a bitmap of 64 consecutive native histogram buckets.
type bucketWord struct{ schema, list, index int32 }

func (b *bucketSet) reset() {
	clear(b.words)
	b.bytes = 0
}

func (b *bucketSet) add(h *histogram.FloatHistogram) {
	if b.words == nil {
		b.words = map[bucketWord]uint64{}
	}
	bounds := []histogram.Span{{Length: uint32(len(h.CustomValues))}}
	for list, spans := range [...][]histogram.Span{h.PositiveSpans, h.NegativeSpans, bounds} {
		var next int64
		for _, span := range spans {
			next += int64(span.Offset)
			for end := next + int64(span.Length); next < end; {
				n := min(end-next, 64-next&63)
				b.set(bucketWord{h.Schema, int32(list), int32(next >> 6)}, ^uint64(0)>>(64-n)<<(next&63))
				next += n
			}
		}
	}
}

func (b *bucketSet) set(word bucketWord, buckets uint64) {
	before, known := b.words[word]
	after := before | buckets
	if after == before {
		return
	}
	if known || len(b.words) < maxBucketWords {
		b.words[word] = after
	}
	b.bytes += wordBytes(after) - wordBytes(before)
}

// wordBytes returns the in-memory size of the buckets in a bitmap: 8 bytes per bucket, plus 8 per
// span of consecutive buckets.
func wordBytes(buckets uint64) float64 {
	return float64(8 * (bits.OnesCount64(buckets) + bits.OnesCount64(buckets&^(buckets<<1))))
}
