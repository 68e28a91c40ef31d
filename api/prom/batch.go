package prom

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

// batcher splits a sorted set of series into responses of about batchBytes. A series that does
// not fit continues in the next response.
type batcher struct {
	send       func(*peerpb.SelectResponse) error
	labelsOnly bool // labels only
	limit      int64
	known      known // is left out
	lastSent   time.Time

	encoded, series, chunk []byte // the fields of the response, series and chunk that are being written
	sent                   int64
}

// sendAll sends the whole set.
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
	named, series := len(b.series), b.known.ofSeries(s.Labels())
	if b.labelsOnly {
		if b.known.has(series) {
			return it, b.showLife()
		}
		return it, b.endSeries()
	}
	for it = s.Iterator(it); it.Next(); {
		m := it.At()
		if b.known.hasChunk(series, m.Chunk) {
			continue
		}
		if len(b.series) > named && len(b.encoded)+len(b.series) >= batchBytes {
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
		return it, b.showLife()
	}
	return it, b.endSeries()
}

// lifeInterval is how often a member that leaves series out sends something. It would count as silent otherwise.
const lifeInterval = 500 * time.Millisecond

// showLife sends the response, even an empty one, if none was sent for a while.
func (b *batcher) showLife() error {
	if time.Since(b.lastSent) < lifeInterval {
		return nil
	}
	return b.flush()
}

// endSeries adds the series to the response, and sends that if it is full.
func (b *batcher) endSeries() error {
	if b.encoded = field.AppendBytes(b.encoded, responseSeries, b.series); len(b.encoded) < batchBytes {
		return b.showLife()
	}
	return b.flush()
}

func (b *batcher) flush() error {
	out := field.Encoded(&peerpb.SelectResponse{}, b.encoded)
	b.encoded, b.lastSent = b.encoded[:0], time.Now()
	return b.send(out)
}
