package store

import (
	"fmt"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/proto/field"
	"github.com/muster-metrics/muster/proto/storepb"
)

const frameBytes = 1 << 20 // the message size that Thanos uses for series; the Querier sizes its buffers for it

// sender is the part of a Series stream that frameWriter needs. Send must finish encoding the
// message before it returns, because the message's bytes belong to the querier.
type sender interface {
	Send(resp *storepb.SeriesResponse) error
}

// Protobuf field numbers of storepb.SeriesResponse, SeriesBatch, Series, AggrChunk and Chunk.
const (
	responseSeries, responseBatch        = 1, 4
	batchSeries                          = 1
	seriesLabels, seriesChunks           = 1, 2
	chunkMinTime, chunkMaxTime, chunkRaw = 1, 2, 3
	rawType, rawData, rawHash            = 1, 2, 3
)

// frameWriter splits series into response messages: one series per message, or batches if the
// client requested them.
type frameWriter struct {
	to    sender
	batch int
	// pending is the encoded response that has not been sent yet. The count and bytes
	// fields are the number of series in it and the total size of their chunks.
	pending      []byte
	count, bytes int
	// chunks is the number of chunks sent so far.
	chunks int

	series, part, raw []byte // encoding buffers for the current Series, AggrChunk and Chunk messages
}

// add sends a series, split into several messages if its chunks exceed frameBytes.
func (f *frameWriter) add(ls labels.Labels, rest []chunks.Meta) error {
	f.series = f.series[:0]
	ls.Range(func(l labels.Label) { f.series = field.AppendPair(f.series, seriesLabels, l.Name, l.Value) })
	for named := len(f.series); ; f.series = f.series[:named] {
		size := 0
		for ; len(rest) > 0 && size < frameBytes; rest = rest[1:] {
			if err := f.addChunk(rest[0]); err != nil {
				return fmt.Errorf("series %s: %w", ls, err)
			}
			size += len(rest[0].Chunk.Bytes())
		}
		if err := f.put(size); err != nil || len(rest) == 0 {
			return err
		}
	}
}

func (f *frameWriter) addChunk(m chunks.Meta) error {
	enc, ok := encodings[m.Chunk.Encoding()]
	if !ok {
		return fmt.Errorf("cannot send chunk with unsupported encoding %s", m.Chunk.Encoding())
	}
	data := m.Chunk.Bytes()
	f.raw = field.AppendVarint(f.raw[:0], rawType, uint64(enc))
	f.raw = field.AppendBytes(f.raw, rawData, data)
	f.raw = field.AppendVarint(f.raw, rawHash, xxhash.Sum64(data))
	f.part = field.AppendVarint(f.part[:0], chunkMinTime, uint64(m.MinTime))
	f.part = field.AppendVarint(f.part, chunkMaxTime, uint64(m.MaxTime))
	f.part = field.AppendBytes(f.part, chunkRaw, f.raw)
	f.series = field.AppendBytes(f.series, seriesChunks, f.part)
	f.chunks++
	return nil
}

// put sends the current series, or adds it to the batch. The size argument is the total size of its
// chunks in bytes.
func (f *frameWriter) put(size int) error {
	if f.batch <= 1 {
		f.pending = field.AppendBytes(f.pending[:0], responseSeries, f.series)
		return f.send(f.pending)
	}
	if f.count == 0 {
		f.pending = append(f.pending[:0], make([]byte, field.HeadRoom)...)
	}
	f.pending = field.AppendBytes(f.pending, batchSeries, f.series)
	f.count++
	f.bytes += size
	if f.count < f.batch && f.bytes < frameBytes {
		return nil
	}
	return f.flush()
}

// flush sends the current batch.
func (f *frameWriter) flush() error {
	if f.count == 0 {
		return nil
	}
	f.count, f.bytes = 0, 0
	return f.send(field.Enclose(f.pending, responseBatch))
}

func (f *frameWriter) send(response []byte) error {
	return f.to.Send(field.Encoded(&storepb.SeriesResponse{}, response))
}

// encodings maps each supported chunk encoding to its StoreAPI value.
var encodings = map[chunkenc.Encoding]storepb.Chunk_Encoding{
	chunkenc.EncXOR:            storepb.Chunk_XOR,
	chunkenc.EncHistogram:      storepb.Chunk_HISTOGRAM,
	chunkenc.EncFloatHistogram: storepb.Chunk_FLOAT_HISTOGRAM,
}

func labelsPB(ls labels.Labels) []*storepb.Label {
	n := ls.Len()
	all, out := make([]storepb.Label, n), make([]*storepb.Label, 0, n)
	ls.Range(func(l labels.Label) {
		p := &all[len(out)]
		p.Name, p.Value = l.Name, l.Value
		out = append(out, p)
	})
	return out
}
