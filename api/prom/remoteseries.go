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

// RemoteSeries is the series of another member as it stores them, in the order of their labels.
// They arrive while they are read, a response at a time.
type RemoteSeries struct {
	stream    grpc.ServerStreamingClient[peerpb.SelectResponse]
	decoder   decoder
	buffered  []replica
	ended     bool
	err       error
	shippedTo string // of the last response
}

// SelectRemote asks a member for series. The answer ends with ctx.
func SelectRemote(ctx context.Context, conn grpc.ClientConnInterface, req *peerpb.SelectRequest) (*RemoteSeries, error) {
	stream, err := peerpb.NewReadClient(conn).Select(ctx, req, receiving...)
	if err != nil {
		return nil, err
	}
	return &RemoteSeries{stream: stream, decoder: decoder{period: period{req.MinTime, req.MaxTime}}}, nil
}

// Next is part of storage.ChunkSeriesSet.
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
	var b batch // a new one: whoever has got a series may keep its chunks
	err := r.stream.RecvMsg(&b.encoded)
	switch {
	case errors.Is(err, io.EOF) && r.decoder.provenance != nil:
		r.buffered, r.ended = r.decoder.partial, true
		return
	case errors.Is(err, io.EOF):
		err = errCut
	case err == nil:
		_, err = r.decoder.decode(&b)
		r.buffered, r.shippedTo = b.series, string(b.shippedTo)
	}
	if err != nil {
		r.err, r.ended = err, true
	}
}

// At is part of storage.ChunkSeriesSet. Its labels are a copy, because a TSDB may keep them.
func (r *RemoteSeries) At() storage.ChunkSeries {
	s := r.buffered[0]
	return &storage.ChunkSeriesEntry{Lset: s.labels.Copy(), ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
		metas := make([]chunks.Meta, len(s.chunks))
		for i, c := range s.chunks {
			data, err := chunkenc.FromData(c.encoding, c.data)
			if err != nil { // the decoder lets only known encodings pass
				return storage.NewListChunkSeriesIterator()
			}
			metas[i] = chunks.Meta{MinTime: c.mint, MaxTime: c.maxt, Chunk: data}
		}
		return storage.NewListChunkSeriesIterator(metas...)
	}}
}

// MergeChunks returns the samples of overlapping chunks that a query would show.
func MergeChunks(all []chunks.Meta) chunkenc.Iterator {
	series := replica{chunks: make([]chunk, len(all)), period: period{math.MinInt64, math.MaxInt64}}
	for i, m := range all {
		series.chunks[i] = chunk{m.MinTime, m.MaxTime, m.Chunk.Encoding(), 0, m.Chunk.Bytes()}
	}
	return series.Iterator(nil)
}

// Stores are those that the series are from, with their gaps. They are known when all series were read.
func (r *RemoteSeries) Stores() []*peerpb.StoreAnswer { return r.decoder.provenance.GetStores() }

// Err is why the answer is not complete.
func (r *RemoteSeries) Err() error { return r.err }

// Warnings is part of storage.ChunkSeriesSet.
func (r *RemoteSeries) Warnings() annotations.Annotations { return nil }
