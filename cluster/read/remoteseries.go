package read

import (
	"context"
	"errors"
	"io"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/packed"
)

// RemoteSeries is a storage.ChunkSeriesSet that streams another member's series in label order,
// with their chunks as stored. It receives one response at a time, as it is iterated.
type RemoteSeries struct {
	stream    grpc.ServerStreamingClient[peerpb.SelectResponse]
	decoder   Decoder
	buffered  []dedup.Series
	ended     bool
	err       error
	shippedTo string // ID of the bucket that already holds the samples, according to the most recent response
}

// SelectRemote requests series from a member. Canceling ctx ends the stream.
func SelectRemote(ctx context.Context, conn grpc.ClientConnInterface, req *peerpb.SelectRequest) (*RemoteSeries, error) {
	stream, err := peerpb.NewReadClient(conn).Select(ctx, req, callOptions...)
	if err != nil {
		return nil, err
	}
	return &RemoteSeries{stream: stream, decoder: Decoder{Period: dedup.Period{MinTime: req.MinTime, MaxTime: req.MaxTime}}}, nil
}

// Next implements storage.ChunkSeriesSet.
func (r *RemoteSeries) Next() bool {
	if len(r.buffered) > 0 {
		r.buffered = r.buffered[1:]
	}
	for len(r.buffered) == 0 && !r.ended {
		r.receive()
	}
	return len(r.buffered) > 0 && r.err == nil
}

func (r *RemoteSeries) receive() {
	var b Batch // do not reuse batches: callers may keep the chunks of earlier series
	err := r.stream.RecvMsg(&b.Encoded)
	switch {
	case errors.Is(err, io.EOF) && r.decoder.Provenance != nil:
		r.buffered, r.ended = r.decoder.Partial, true
		return
	case errors.Is(err, io.EOF):
		err = ErrTruncated
	case err == nil:
		_, err = r.decoder.Decode(&b)
		r.buffered, r.shippedTo = b.Series, string(b.shippedTo)
	}
	if err != nil {
		r.err, r.ended = err, true
	}
}

// At implements storage.ChunkSeriesSet. It copies the labels, because a TSDB may retain them.
func (r *RemoteSeries) At() storage.ChunkSeries {
	s := r.buffered[0]
	return &storage.ChunkSeriesEntry{Lset: s.Lset.Copy(), ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator { return iterateChunks(s.Chunks) }}
}

// iterateChunks returns an iterator over chunks that a TSDB has returned, or that a Decoder has accepted.
func iterateChunks(all []dedup.Chunk) chunks.Iterator {
	metas := make([]chunks.Meta, len(all))
	for i, c := range all {
		data, err := packed.FromData(c.Encoding, c.Data)
		if err != nil { // unreachable: both reject unknown encodings
			return storage.NewListChunkSeriesIterator()
		}
		metas[i] = chunks.Meta{MinTime: c.MinTime, MaxTime: c.MaxTime, Chunk: data}
	}
	return storage.NewListChunkSeriesIterator(metas...)
}

// Stores returns the stores that the series came from, with the time ranges in which they may have
// lost samples. The result is available only after all series have been read.
func (r *RemoteSeries) Stores() []*peerpb.StoreAnswer { return r.decoder.Provenance.GetStores() }

// Err returns the error that ended the stream early, if any.
func (r *RemoteSeries) Err() error { return r.err }

// Warnings implements storage.ChunkSeriesSet.
func (r *RemoteSeries) Warnings() annotations.Annotations { return nil }

// ErrTruncated is returned for a response stream that ended before its final message, which lists
// the stores that the member read.
var ErrTruncated = errors.New("response stream ended prematurely")
