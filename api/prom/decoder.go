package prom

import (
	"errors"
	"fmt"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"

	"github.com/muster-metrics/muster/proto/field"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// Fields of peerpb.SelectResponse, Series and Chunk.
const (
	responseSeries, responseProvenance                 = 1, 2
	seriesLabels, seriesChunks                         = 1, 2
	chunkMinTime, chunkMaxTime, chunkFormat, chunkData = 1, 2, 3, 4
)

// selectResponse is an encoded peerpb.SelectResponse. The series that are decoded from it use its memory.
type selectResponse []byte

// receiving are the options of a call to a member.
var receiving = []grpc.CallOption{
	grpc.MaxCallRecvMsgSize(maxResponse), grpc.ForceCodecV2(codec{encoding.GetCodecV2(protocodec.Name)}),
}

// codec is protobuf's codec, and leaves a selectResponse encoded.
type codec struct{ encoding.CodecV2 }

func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	if r, ok := v.(*selectResponse); ok {
		*r = data.Materialize()
		return nil
	}
	return c.CodecV2.Unmarshal(data, v)
}

var (
	errOrder = errors.New("series are not in order")
	errChunk = errors.New("malformed chunk")
)

// decoder decodes responses into series. A series that continues in the next response is
// returned when it is complete.
type decoder struct {
	period     period
	charge     func(bytes int64) error
	partial    *replica
	provenance *peerpb.Provenance

	replicas slab[replica]
	chunks   slab[chunk]
	read     []chunk // of the series that is being decoded
}

func (d *decoder) decode(resp selectResponse) (out []*replica, err error) {
	bytes := int64(0)
	err = field.Each(resp, func(n field.Number, _ uint64, body []byte) error {
		switch n {
		case responseProvenance:
			d.provenance = &peerpb.Provenance{}
			return d.provenance.UnmarshalVT(body)
		case responseSeries:
			before := d.partial
			size, err := d.series(body)
			if bytes += size; before != nil && before != d.partial {
				out = append(out, before)
			}
			return err
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return out, d.charge(bytes)
}

// series continues the partial series or begins the next, and returns the memory that this takes.
func (d *decoder) series(body []byte) (size int64, err error) {
	var name []byte
	d.read = d.read[:0]
	err = field.Each(body, func(n field.Number, _ uint64, body []byte) error {
		switch n {
		case seriesLabels:
			name = body
		case seriesChunks:
			c, err := chunkOf(body)
			d.read, size = append(d.read, c), size+int64(len(c.data))+chunkCost
			return err
		}
		return nil
	})
	ls, malformed := viewLabels(unsafe.String(unsafe.SliceData(name), len(name)))
	if malformed != nil {
		return 0, malformed
	}
	if err != nil {
		return 0, fmt.Errorf("series %s: %w", ls, err)
	}
	order := 1
	if d.partial != nil {
		order = labels.Compare(ls, d.partial.labels)
	}
	switch {
	case order < 0:
		return 0, fmt.Errorf("%w: %s after %s", errOrder, ls, d.partial.labels)
	case order == 0:
		d.partial.chunks = append(d.partial.chunks, d.read...)
	default:
		d.partial = &d.replicas.keep(replica{labels: ls, chunks: d.chunks.keep(d.read...), period: d.period})[0]
	}
	return size + int64(len(name)) + replicaCost, nil
}

func (d *decoder) last() []*replica {
	if d.partial == nil {
		return nil
	}
	return []*replica{d.partial}
}

// minChunk is the size of the header that a chunk's iterator reads without checking; 0 for encodings
// that are not stored.
var minChunk = [256]int{chunkenc.EncXOR: 2, chunkenc.EncHistogram: 3, chunkenc.EncFloatHistogram: 3}

func chunkOf(body []byte) (c chunk, err error) {
	var format uint64
	err = field.Each(body, func(n field.Number, number uint64, body []byte) error {
		switch n {
		case chunkMinTime:
			c.mint = int64(number)
		case chunkMaxTime:
			c.maxt = int64(number)
		case chunkFormat:
			format = number
		case chunkData:
			c.data = body
		}
		return nil
	})
	c.encoding = chunkenc.Encoding(min(format, 255))
	if size := minChunk[c.encoding]; err == nil && (size == 0 || len(c.data) < size) {
		err = fmt.Errorf("%w: encoding %d, %d bytes", errChunk, format, len(c.data))
	}
	return c, err
}
