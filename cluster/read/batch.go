package read

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/proto/field"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
)

// batcher splits a sorted series set into responses of about BatchBytes each. A series that does
// not fit continues in the next response.
type batcher struct {
	send       func(*peerpb.SelectResponse) error
	labelsOnly bool // whether to omit chunks
	limit      int64
	known      FingerprintSet // fingerprints of the series and chunks to omit, because the querying node already has them
	lastSent   time.Time

	encoded, series, chunk []byte // encoding buffers for the current response, series and chunk
	sent                   int64
}

// sendAll sends the series in the set, up to the limit.
func (b *batcher) sendAll(ctx context.Context, set storage.ChunkSeriesSet) error {
	var it chunks.Iterator
	for (b.limit <= 0 || b.sent < b.limit) && set.Next() {
		if err := ctx.Err(); err != nil {
			return err
		}
		var err error
		if it, err = b.add(set.At(), it); err != nil {
			return err
		}
		b.sent++
	}
	if err := set.Err(); err != nil || len(b.encoded) == 0 {
		return err
	}
	return b.flush()
}

func (b *batcher) add(s storage.ChunkSeries, it chunks.Iterator) (chunks.Iterator, error) {
	name := tsdb.LabelBytes(s.Labels())
	b.series = field.AppendBytes(b.series[:0], seriesLabels, name)
	named, series := len(b.series), b.known.OfSeries(s.Labels())
	if b.labelsOnly {
		if b.known.has(series) {
			return it, b.keepAlive()
		}
		return it, b.endSeries()
	}
	for it = s.Iterator(it); it.Next(); {
		m := it.At()
		if b.known.hasChunk(series, m.Chunk) {
			continue
		}
		if len(b.series) > named && len(b.encoded)+len(b.series) >= BatchBytes {
			if err := b.endSeries(); err != nil {
				return it, err
			}
			b.series = b.series[:named]
		}
		b.chunk = field.AppendVarint(b.chunk[:0], chunkMinTime, uint64(m.MinTime))
		b.chunk = field.AppendVarint(b.chunk, chunkMaxTime, uint64(m.MaxTime))
		b.chunk = field.AppendVarint(b.chunk, chunkFormat, uint64(m.Chunk.Encoding()))
		b.chunk = field.AppendBytes(b.chunk, chunkData, m.Chunk.Bytes())
		b.series = field.AppendBytes(b.series, seriesChunks, b.chunk)
	}
	if err := it.Err(); err != nil {
		return it, fmt.Errorf("read the chunks of %s: %w", s.Labels(), err)
	}
	if len(b.series) == named {
		return it, b.keepAlive()
	}
	return it, b.endSeries()
}

// keepaliveInterval is how often a member sends a response while it is only skipping series.
// Without it, the requester would time out.
const keepaliveInterval = 500 * time.Millisecond

// keepAlive sends the current response, even if it is empty, if nothing has been sent for
// keepaliveInterval.
func (b *batcher) keepAlive() error {
	if time.Since(b.lastSent) < keepaliveInterval {
		return nil
	}
	return b.flush()
}

// endSeries adds the current series to the response, and sends the response if it is full.
func (b *batcher) endSeries() error {
	if b.encoded = field.AppendBytes(b.encoded, responseSeries, b.series); len(b.encoded) < BatchBytes {
		return b.keepAlive()
	}
	return b.flush()
}

func (b *batcher) flush() error {
	out := field.Encoded(&peerpb.SelectResponse{}, b.encoded)
	b.encoded, b.lastSent = b.encoded[:0], time.Now()
	return b.send(out)
}
