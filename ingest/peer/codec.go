package peer

import (
	"encoding/binary"
	"fmt"
	"strings"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// codecName is the gRPC content-subtype of the Shares stream. Messages are plain protobuf as
// defined in peer.proto; the codec only avoids copying the encoded series.
const codecName = "muster-share"

func init() { encoding.RegisterCodecV2(codec{}) }

// Protobuf tags of the bytes fields Share.frames (15) and Share.packed (16).
const (
	framesTag = 15<<3 | 2
	packedTag = 16<<3 | 2
)

// outgoing is a share that is being sent. gRPC reads its encoded series directly from the pooled
// buffer.
type outgoing struct {
	share  *peerpb.Share // the protobuf message without its encoded series
	frames []byte
	packed bool // whether the encoded series are compressed
	buf    *pool.Buffer
}

// Received is a share that another member sent. Its bytes are valid until Release.
type Received struct {
	peerpb.Share
	buf, unpacked *pool.Buffer
}

// Release returns the share's buffers to the pool.
func (r *Received) Release() {
	for _, b := range []*pool.Buffer{r.buf, r.unpacked} {
		if b != nil {
			b.Release()
		}
	}
	r.buf, r.unpacked = nil, nil
}

type codec struct{}

func (codec) Name() string { return codecName }

func (codec) Marshal(v any) (mem.BufferSlice, error) {
	switch m := v.(type) {
	case *outgoing:
		return m.marshal()
	case *peerpb.ShareResult:
		b, err := m.MarshalVT()
		return mem.BufferSlice{mem.SliceBuffer(b)}, err
	default:
		return nil, fmt.Errorf("codec %s: cannot send a %T", codecName, v)
	}
}

// maxCopiedFrames is the size up to which a share's encoded series are copied into the message
// instead of referenced. gRPC does not signal when it is done with a buffer below its pooling
// threshold.
const maxCopiedFrames = 4 << 10

func (o *outgoing) marshal() (mem.BufferSlice, error) {
	size := o.share.SizeVT()
	copied := len(o.frames) <= maxCopiedFrames
	tag := uint64(framesTag)
	if o.packed {
		tag = packedTag
	}
	capacity := size + 2*binary.MaxVarintLen64
	if copied {
		capacity += len(o.frames)
	}
	head := make([]byte, size, capacity)
	if _, err := o.share.MarshalToSizedBufferVT(head); err != nil {
		return nil, err
	}
	head = binary.AppendUvarint(head, tag)
	head = binary.AppendUvarint(head, uint64(len(o.frames)))
	if copied {
		return mem.BufferSlice{mem.SliceBuffer(append(head, o.frames...))}, nil
	}
	o.buf.Retain()
	frames := o.frames
	return mem.BufferSlice{mem.SliceBuffer(head), mem.NewBuffer(&frames, grpcReader{o.buf})}, nil
}

// grpcReader holds gRPC's reference to a buffer. gRPC calls Put when it is done with the buffer.
type grpcReader struct{ buf *pool.Buffer }

func (r grpcReader) Get(n int) *[]byte { b := make([]byte, n); return &b }
func (r grpcReader) Put(*[]byte)       { r.buf.Release() }

func (codec) Unmarshal(data mem.BufferSlice, v any) error {
	switch m := v.(type) {
	case *Received:
		return m.unmarshal(data)
	case *peerpb.ShareResult:
		return m.UnmarshalVT(data.Materialize())
	default:
		return fmt.Errorf("codec %s: cannot receive a %T", codecName, v)
	}
}

func (r *Received) unmarshal(data mem.BufferSlice) error {
	buf := pool.Get(data.Len())
	buf.B = buf.B[:data.Len()]
	data.CopyTo(buf.B)
	if err := r.UnmarshalVTUnsafe(buf.B); err != nil {
		buf.Release()
		return err
	}
	r.buf = buf
	r.Tenant = strings.Clone(r.Tenant) // copy the name out of the pooled buffer, because the storage retains it
	r.Traceparent = strings.Clone(r.Traceparent)
	return nil
}
