package prom

import (
	"context"
	"errors"
	"io"
	"math"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/peerpb"
)

// RemoteSeries is a storage.ChunkSeriesSet that streams another member's series in label order,
// with their chunks as stored. It receives one response at a time, as it is iterated.
type RemoteSeries struct {
	stream    grpc.ServerStreamingClient[peerpb.SelectResponse]
	decoder   decoder
	buffered  []replica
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
	return &RemoteSeries{stream: stream, decoder: decoder{period: period{req.MinTime, req.MaxTime}}}, nil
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
	var b batch // do not reuse batches: callers may keep the chunks of earlier series
	err := r.stream.RecvMsg(&b.encoded)
	switch {
	case errors.Is(err, io.EOF) && r.decoder.provenance != nil:
		r.buffered, r.ended = r.decoder.partial, true
		return
	case errors.Is(err, io.EOF):
		err = errTruncated
	case err == nil:
		_, err = r.decoder.decode(&b)
		r.buffered, r.shippedTo = b.series, string(b.shippedTo)
	}
	if err != nil {
		r.err, r.ended = err, true
	}
}

// At implements storage.ChunkSeriesSet. It copies the labels, because a TSDB may retain them.
func (r *RemoteSeries) At() storage.ChunkSeries {
	s := r.buffered[0]
	return &storage.ChunkSeriesEntry{Lset: s.labels.Copy(), ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
		metas := make([]chunks.Meta, len(s.chunks))
		for i, c := range s.chunks {
			data, err := chunkenc.FromData(c.encoding, c.data)
			if err != nil { // unreachable: the decoder rejects unknown encodings
				return storage.NewListChunkSeriesIterator()
			}
			metas[i] = chunks.Meta{MinTime: c.mint, MaxTime: c.maxt, Chunk: data}
		}
		return storage.NewListChunkSeriesIterator(metas...)
	}}
}

// MergeChunks returns an iterator that merges overlapping chunks in the same way as a query does.
// Each chunk's Ref is either 0 or has one bit for each member that holds the chunk. Of conflicting
// values for a timestamp, the majority's value wins (see vote.Poll), and the greatest in a tie. The
// iterator has a method Tied() bool, which reports whether there was a tie.
func MergeChunks(all []chunks.Meta) chunkenc.Iterator {
	series := replica{chunks: make([]chunk, len(all)), period: period{math.MinInt64, math.MaxInt64}, votes: &votes{mode: countVotes}}
	for i, m := range all {
		series.chunks[i] = chunk{m.MinTime, m.MaxTime, m.Chunk.Encoding(), false, uint32(m.Ref), m.Chunk.Bytes()}
	}
	return series.Iterator(nil)
}

// Stores returns the stores that the series came from, with the time ranges in which they may have
// lost samples. The result is available only after all series have been read.
func (r *RemoteSeries) Stores() []*peerpb.StoreAnswer { return r.decoder.provenance.GetStores() }

// Err returns the error that ended the stream early, if any.
func (r *RemoteSeries) Err() error { return r.err }

// Warnings implements storage.ChunkSeriesSet.
func (r *RemoteSeries) Warnings() annotations.Annotations { return nil }
