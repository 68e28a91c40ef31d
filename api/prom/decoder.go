package prom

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
)

// Protobuf field numbers of peerpb.SelectResponse, Series and Chunk.
const (
	responseSeries, responseProvenance, responseShippedTo = 1, 2, 3
	seriesLabels, seriesChunks                            = 1, 2
	chunkMinTime, chunkMaxTime, chunkFormat, chunkData    = 1, 2, 3, 4
)

// selectResponse is an encoded peerpb.SelectResponse. Series decoded from it point into its memory.
type selectResponse []byte

// callOptions holds the gRPC options for read calls to other members.
var callOptions = []grpc.CallOption{
	grpc.MaxCallRecvMsgSize(maxResponse), grpc.ForceCodecV2(codec{encoding.GetCodecV2(protocodec.Name)}),
}

// codec wraps the protobuf codec. It does not decode a selectResponse, but copies the bytes into
// the response's existing buffer.
type codec struct{ encoding.CodecV2 }

func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	if r, ok := v.(*selectResponse); ok {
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

// batch holds one encoded response and the series that end in it, which point into its memory. A
// batch can be reused for another response once its series have been read.
type batch struct {
	encoded   selectResponse
	series    []dedup.Series
	chunks    []dedup.Chunk // backing array for the chunks of all series in the batch
	charged   int64         // bytes of query memory that stay reserved until the batch has been read
	shippedTo []byte        // ID of the bucket that already holds these samples; see peerpb.SelectResponse
}

// decoder decodes responses into series. The last series of a response may continue in the next
// response, so it is copied and becomes the first series of the next batch.
type decoder struct {
	period     dedup.Period
	partial    []dedup.Series // last series of the previous response, if any
	provenance *peerpb.Provenance
}

// decode parses the series in a batch and returns their estimated memory use in bytes.
func (d *decoder) decode(b *batch) (size int64, err error) {
	b.series, b.chunks, b.shippedTo = append(b.series[:0], d.partial...), b.chunks[:0], nil
	err = field.Each(b.encoded, func(n field.Number, _ uint64, body []byte) error {
		switch n {
		case responseProvenance:
			d.provenance = &peerpb.Provenance{}
			return d.provenance.UnmarshalVT(body)
		case responseShippedTo:
			b.shippedTo = body
		case responseSeries:
			size += int64(len(body)) + dedup.SeriesCost
			return d.series(b, body)
		}
		return nil
	})
	if err != nil || len(b.series) == 0 {
		return 0, err
	}
	last, copied := b.series[len(b.series)-1], 0
	if len(b.series) == len(d.partial) { // the response only continued the previous series, whose earlier chunks are already copied
		copied = len(d.partial[0].Chunks)
	} else {
		last.Lset, last.Chunks = last.Lset.Copy(), slices.Clone(last.Chunks)
	}
	for i := copied; i < len(last.Chunks); i++ {
		last.Chunks[i].Data = slices.Clone(last.Chunks[i].Data)
	}
	b.series, d.partial = b.series[:len(b.series)-1], append(d.partial[:0], last)
	return size + int64(len(b.chunks))*dedup.ChunkCost, nil
}

// series decodes one Series message, which either continues the last series of the batch or starts
// a new series.
func (d *decoder) series(b *batch, body []byte) error {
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
	if len(b.series) > 0 {
		before := &b.series[len(b.series)-1]
		switch order := labels.Compare(ls, before.Lset); {
		case order < 0:
			return fmt.Errorf("%w: %s after %s", errOrder, ls, before.Lset)
		case order == 0:
			before.Chunks = append(before.Chunks, read...)
			return nil
		}
	}
	b.series = append(b.series, dedup.Series{Lset: ls, Chunks: read, Period: d.period})
	return nil
}

// minChunk holds, by encoding, the size of the header that a chunk iterator reads without bounds
// checks. It is 0 for encodings that muster does not store.
var minChunk = [256]int{chunkenc.EncXOR: 2, chunkenc.EncHistogram: 3, chunkenc.EncFloatHistogram: 3}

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
