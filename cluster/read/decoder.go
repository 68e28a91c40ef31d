package read

import (
	"errors"
	"fmt"
	"slices"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"

	"github.com/muster-metrics/muster/proto/field"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/packed"
)

// Protobuf field numbers of peerpb.SelectResponse, Series and Chunk.
const (
	responseSeries, responseProvenance, responseShippedTo = 1, 2, 3
	seriesLabels, seriesChunks                            = 1, 2
	chunkMinTime, chunkMaxTime, chunkFormat, chunkData    = 1, 2, 3, 4
)

// EncodedResponse is an encoded peerpb.SelectResponse. Series decoded from it point into its memory.
type EncodedResponse []byte

// callOptions holds the gRPC options for read calls to other members.
var callOptions = []grpc.CallOption{
	grpc.MaxCallRecvMsgSize(maxResponse), grpc.ForceCodecV2(codec{encoding.GetCodecV2(protocodec.Name)}),
}

// codec wraps the protobuf codec. It does not decode a EncodedResponse, but copies the bytes into
// the response's existing buffer.
type codec struct{ encoding.CodecV2 }

func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	if r, ok := v.(*EncodedResponse); ok {
		*r = slices.Grow((*r)[:0], data.Len())[:data.Len()]
		data.CopyTo(*r)
		return nil
	}
	return c.CodecV2.Unmarshal(data, v)
}

var (
	errOrder = errors.New("series are not in order")
	errChunk = errors.New("malformed chunk")
)

// Batch holds one encoded response and the series that end in it, which point into its memory. A
// batch can be reused for another response once its series have been read.
type Batch struct {
	Encoded   EncodedResponse
	Series    []dedup.Series
	chunks    []dedup.Chunk // backing array for the chunks of all series in the batch
	Charged   int64         // bytes of query memory that stay reserved until the batch has been read
	shippedTo []byte        // ID of the bucket that already holds these samples; see peerpb.SelectResponse
}

// Decoder decodes responses into series. The last series of a response may continue in the next
// response, so it is copied and becomes the first series of the next batch.
type Decoder struct {
	Period     dedup.Period
	Partial    []dedup.Series // last series of the previous response, if any
	Provenance *peerpb.Provenance
}

// Decode parses the series in a batch and returns their estimated memory use in bytes.
func (d *Decoder) Decode(b *Batch) (size int64, err error) {
	b.Series, b.chunks, b.shippedTo = append(b.Series[:0], d.Partial...), b.chunks[:0], nil
	err = field.Each(b.Encoded, func(n field.Number, _ uint64, body []byte) error {
		switch n {
		case responseProvenance:
			d.Provenance = &peerpb.Provenance{}
			return d.Provenance.UnmarshalVT(body)
		case responseShippedTo:
			b.shippedTo = body
		case responseSeries:
			size += int64(len(body)) + dedup.SeriesCost
			return d.series(b, body)
		}
		return nil
	})
	if err != nil || len(b.Series) == 0 {
		return 0, err
	}
	last, copied := b.Series[len(b.Series)-1], 0
	if len(b.Series) == len(d.Partial) { // the response only continued the previous series, whose earlier chunks are already copied
		copied = len(d.Partial[0].Chunks)
	} else {
		last.Lset, last.Chunks = last.Lset.Copy(), slices.Clone(last.Chunks)
	}
	for i := copied; i < len(last.Chunks); i++ {
		last.Chunks[i].Data = slices.Clone(last.Chunks[i].Data)
	}
	b.Series, d.Partial = b.Series[:len(b.Series)-1], append(d.Partial[:0], last)
	return size + int64(len(b.chunks))*dedup.ChunkCost, nil
}

// series decodes one Series message, which either continues the last series of the batch or starts
// a new series.
func (d *Decoder) series(b *Batch, body []byte) error {
	var name []byte
	from := len(b.chunks)
	err := field.Each(body, func(n field.Number, _ uint64, body []byte) error {
		switch n {
		case seriesLabels:
			name = body
		case seriesChunks:
			c, err := chunkOf(body)
			b.chunks = append(b.chunks, c)
			return err
		}
		return nil
	})
	ls, malformed := viewLabels(unsafe.String(unsafe.SliceData(name), len(name)))
	if malformed != nil {
		return malformed
	}
	if err != nil {
		return fmt.Errorf("series %s: %w", ls, err)
	}
	read := slices.Clip(b.chunks[from:])
	if len(b.Series) > 0 {
		before := &b.Series[len(b.Series)-1]
		switch order := labels.Compare(ls, before.Lset); {
		case order < 0:
			return fmt.Errorf("%w: %s after %s", errOrder, ls, before.Lset)
		case order == 0:
			before.Chunks = append(before.Chunks, read...)
			return nil
		}
	}
	b.Series = append(b.Series, dedup.Series{Lset: ls, Chunks: read, Period: d.Period})
	return nil
}

// minChunk holds, by encoding, the size of the header that a chunk iterator reads without bounds
// checks. It is 0 for encodings that muster does not store.
var minChunk = [256]int{chunkenc.EncXOR: 2, packed.EncSpan: 2, chunkenc.EncHistogram: 3, chunkenc.EncFloatHistogram: 3}

func chunkOf(body []byte) (c dedup.Chunk, err error) {
	var format uint64
	err = field.Each(body, func(n field.Number, number uint64, body []byte) error {
		switch n {
		case chunkMinTime:
			c.MinTime = int64(number)
		case chunkMaxTime:
			c.MaxTime = int64(number)
		case chunkFormat:
			format = number
		case chunkData:
			c.Data = body
		}
		return nil
	})
	c.Encoding = chunkenc.Encoding(min(format, 255))
	if size := minChunk[c.Encoding]; err == nil && (size == 0 || len(c.Data) < size) {
		err = fmt.Errorf("%w: encoding %d, %d bytes", errChunk, format, len(c.Data))
	}
	return c, err
}
