package remoteread

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// Field numbers in Prometheus' remote.proto and types.proto.
const (
	fieldResults    = 1 // in ReadResponse
	fieldSeries     = 1 // in QueryResult and ChunkedReadResponse
	fieldQueryIndex = 2 // in ChunkedReadResponse
	fieldLabels     = 1 // in TimeSeries and ChunkedSeries
	fieldSamples    = 2 // in TimeSeries
	fieldHistograms = 4 // in TimeSeries
	fieldChunks     = 2 // in ChunkedSeries
	fieldName       = 1 // in Label
	fieldText       = 2 // in Label
	fieldValue      = 1 // in Sample
	fieldTimestamp  = 2 // in Sample
)

// bufferCost is the memory in bytes of a body's pending page and Snappy's output buffer.
const bufferCost = 3 * pageBytes

// errBlockTooLarge is returned for a response that exceeds the maximum length of a Snappy block.
var errBlockTooLarge = errors.New("the response is larger than 4 GiB: ask for a shorter range or fewer series, or accept STREAMED_XOR_CHUNKS")

// Response is the encoded response to a Request. Call Add once for each query, in order, and then
// Send. After an error, the Response must be discarded.
type Response struct {
	streamed   bool
	maxSamples int64
	frameBytes int // size at which a streamed series continues in another frame

	body    body
	queries int   // number of queries added so far
	samples int64 // number of samples added so far
	series  []byte
	charged int64 // bytes charged to the account for buffers
	it      chunkenc.Iterator
}

// NewResponse returns an empty response that may hold up to maxSamples samples. It charges its
// memory to account, which may be nil.
func NewResponse(req *Request, maxSamples int64, account *budget.Account) *Response {
	return &Response{
		streamed: req.Streamed, maxSamples: maxSamples, frameBytes: maxFrameBytes,
		body: body{account: account, compressed: !req.Streamed},
	}
}

// Charged returns the number of bytes that the response has charged to its account.
func (r *Response) Charged() int64 { return r.charged + r.body.charged }

// Add encodes the result of the next query. The set must be sorted and contain only samples in the
// query's time range. The response keeps no reference to the set's memory. Series without samples
// are omitted, unless the query asks only for labels.
func (r *Response) Add(ctx context.Context, q Query, set storage.SeriesSet) error {
	defer func() { r.queries, r.it = r.queries+1, nil }()
	if r.streamed {
		return r.addSeries(ctx, q, set, r.addChunks)
	}
	prefix, start := r.body.reserve(), r.body.written
	if err := r.addSeries(ctx, q, set, r.addSamples); err != nil {
		return err
	}
	r.body.fill(prefix, appendPrefix(nil, fieldResults, int(r.body.written-start)))
	if r.body.written > math.MaxUint32 {
		return errBlockTooLarge
	}
	return r.body.err
}

// addSeries calls add for each series, with the series' encoded labels in r.series.
func (r *Response) addSeries(ctx context.Context, q Query, set storage.SeriesSet, add func(context.Context, storage.Series) error) error {
	for set.Next() {
		s := set.At()
		r.series = appendLabels(r.series[:0], s.Labels())
		if q.LabelsOnly {
			r.writeSeries()
		} else if err := add(ctx, s); err != nil {
			return err
		}
		if err := cmp.Or(ctx.Err(), r.chargeBuffers()); err != nil {
			return err
		}
	}
	r.body.flush()
	return cmp.Or(set.Err(), r.body.err)
}

// writeSeries adds r.series to the body.
func (r *Response) writeSeries() {
	var buf [16]byte
	prefix := appendPrefix(buf[:0], fieldSeries, len(r.series))
	if r.streamed {
		r.writeFrame(prefix)
		return
	}
	r.body.write(prefix)
	r.body.write(r.series)
}

// count adds n to the number of samples, and returns an error if the response exceeds a limit.
func (r *Response) count(n int) error {
	if r.samples += int64(n); r.samples > r.maxSamples {
		return fmt.Errorf("the response has more than %d samples: ask for a shorter range or fewer series, or see the setting query_samples", r.maxSamples)
	}
	return r.chargeBuffers()
}

// chargeBuffers reserves memory for any growth of the buffers, and returns the body's error.
func (r *Response) chargeBuffers() error {
	if need := bufferCost + 2*int64(cap(r.series)); need > r.charged { // twice the capacity, because append copies the buffer
		if err := r.body.account.Charge(need - r.charged); err != nil {
			return err
		}
		r.charged = need
	}
	return r.body.err
}

// Send writes the headers and the body. After an error, the caller must abort the connection.
func (r *Response) Send(ctx context.Context, w http.ResponseWriter) error {
	if r.streamed {
		w.Header().Set("Content-Type", "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse")
	} else {
		w.Header().Set("Content-Type", "application/x-protobuf")
		w.Header().Set("Content-Encoding", "snappy")
	}
	prefix := r.body.prefix()
	w.Header().Set("Content-Length", strconv.FormatInt(int64(len(prefix))+r.body.size, 10))
	if _, err := w.Write(prefix); err != nil {
		return err
	}
	for _, page := range r.body.pages {
		if err := ctx.Err(); err != nil {
			return err
		}
		// Send a copy: after a failed write, the HTTP/2 server may still read the bytes, while closing
		// the account unmaps a spilled page.
		r.body.pending = append(r.body.pending[:0], page...)
		if _, err := w.Write(r.body.pending); err != nil {
			return err
		}
	}
	return nil
}

// appendPrefix appends the tag and the length of a protobuf field whose content has the given size.
func appendPrefix(b []byte, field protowire.Number, size int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.BytesType), uint64(size))
}

func appendLabels(b []byte, ls labels.Labels) []byte {
	ls.Range(func(l labels.Label) {
		b = appendPrefix(b, fieldLabels, 2+protowire.SizeBytes(len(l.Name))+protowire.SizeBytes(len(l.Value)))
		b = append(appendPrefix(b, fieldName, len(l.Name)), l.Name...)
		b = append(appendPrefix(b, fieldText, len(l.Value)), l.Value...)
	})
	return b
}

// message is a protobuf message of package prompb.
type message interface {
	Size() int
	MarshalToSizedBuffer([]byte) (int, error)
}

func appendMessage(b []byte, field protowire.Number, m message) ([]byte, error) {
	size := m.Size()
	b = append(appendPrefix(b, field, size), make([]byte, size)...)
	_, err := m.MarshalToSizedBuffer(b[len(b)-size:])
	return b, err
}
