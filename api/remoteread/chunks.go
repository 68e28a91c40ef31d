package remoteread

import (
	"cmp"
	"context"
	"encoding/binary"
	"hash/crc32"

	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"google.golang.org/protobuf/encoding/protowire"
)

const (
	// maxFrameBytes is the size at which a series continues in another frame. Prometheus' client
	// treats each frame as a separate series, so frames are as large as its default
	// chunked_read_limit of 50 MB safely allows.
	maxFrameBytes = 40 << 20
	// batchSamples is the number of samples that are encoded between checks of the limits. It is a
	// multiple of the 120 samples in a chunk.
	batchSamples = 8 * 120
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// addChunks adds a series to a response of type STREAMED_XOR_CHUNKS. It encodes new chunks, because
// the stored chunks may overlap or extend beyond the time range, and Prometheus' client does not
// merge them.
func (r *Response) addChunks(ctx context.Context, s storage.Series) error {
	r.it = s.Iterator(r.it)
	labelBytes, samples := len(r.series), &batch{Iterator: r.it}
	encoder := storage.NewSeriesToChunkEncoder(&storage.SeriesEntry{SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator { return samples }})
	for samples.left == 0 {
		samples.left = batchSamples
		it := encoder.Iterator(nil)
		for it.Next() {
			if len(r.series) >= r.frameBytes && len(r.series) > labelBytes {
				r.writeSeries()
				r.series = r.series[:labelBytes]
			}
			m := it.At()
			chunk := prompb.Chunk{MinTimeMs: m.MinTime, MaxTimeMs: m.MaxTime, Type: prompb.Chunk_Encoding(m.Chunk.Encoding()), Data: m.Chunk.Bytes()}
			var err error
			if r.series, err = appendMessage(r.series, fieldChunks, &chunk); err != nil {
				return err
			}
		}
		if err := cmp.Or(it.Err(), ctx.Err(), r.count(batchSamples-samples.left)); err != nil {
			return err
		}
	}
	if len(r.series) > labelBytes {
		r.writeSeries()
	}
	return nil
}

// writeFrame adds a ChunkedReadResponse with r.series to the body, preceded by its size and
// checksum. The argument is the protobuf tag and length of r.series.
func (r *Response) writeFrame(prefix []byte) {
	var buf [48]byte
	index := protowire.AppendVarint(protowire.AppendTag(buf[:0:16], fieldQueryIndex, protowire.VarintType), uint64(r.queries))
	parts := [...][]byte{prefix, r.series, index}
	size, sum := 0, uint32(0)
	for _, p := range parts {
		size, sum = size+len(p), crc32.Update(sum, castagnoli, p)
	}
	r.body.write(binary.BigEndian.AppendUint32(binary.AppendUvarint(buf[16:16], uint64(size)), sum))
	for _, p := range parts {
		r.body.write(p)
	}
}

// batch is an iterator that ends after a given number of samples, and continues when left is raised.
type batch struct {
	chunkenc.Iterator
	left int
}

func (b *batch) Next() chunkenc.ValueType {
	if b.left == 0 {
		return chunkenc.ValNone
	}
	kind := b.Iterator.Next()
	if kind != chunkenc.ValNone {
		b.left--
	}
	return kind
}

// AtST returns no start timestamp, which would need chunk encodings that older clients cannot read.
func (*batch) AtST() int64 { return 0 }
