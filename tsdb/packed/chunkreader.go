package packed

import (
	"math"
	"sync"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// IsInFile reports whether a chunk that a block has returned is a part of its file, and not in the heap.
func IsInFile(m chunks.Meta) bool { return m.Ref <= maxOffset && m.Chunk.Encoding() != EncSpan }

// A chunkReader keeps the last span that it has restored a chunk from.
type chunkReader struct {
	records records
	end     func()

	mu      sync.Mutex
	decoder *Decoder // nil until the first chunk is restored
	decoded uint64   // the offset of the decoder's span, or 0
	span    Span
}

// ChunkOrIterable returns a Span for the reference of one.
func (r *chunkReader) ChunkOrIterable(m chunks.Meta) (chunkenc.Chunk, chunkenc.Iterable, error) {
	if m.Ref > maxOffset {
		c, err := r.restore(uint64(m.Ref&maxOffset), int(m.Ref>>placeShift)-1)
		return c, nil, err
	}
	e, record, err := r.records.read(uint64(m.Ref))
	if err != nil {
		return nil, nil, err
	}
	if e != encStoredSpan {
		c, err := chunkenc.FromData(e, record)
		return c, nil, err
	}
	span, err := r.records.appendSpan(nil, record)
	if err != nil {
		return nil, nil, err
	}
	return span, nil, nil
}

func (r *chunkReader) restore(offset uint64, place int) (chunkenc.Chunk, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.decoded != offset || offset == 0 {
		if err := r.decode(offset); err != nil {
			return nil, err
		}
	}
	d := r.decoder
	if place >= len(d.counts) {
		return nil, ErrMalformed
	}
	var from int64
	for _, count := range d.counts[:place] {
		from += count
	}
	return d.restore(int(from), int(from+d.counts[place])), nil
}

func (r *chunkReader) decode(offset uint64) error {
	if r.decoder == nil {
		r.decoder = decoders.Get().(*Decoder)
	}
	r.decoded = 0
	_, record, err := r.records.read(offset)
	if err != nil {
		return err
	}
	if r.span, err = r.records.appendSpan(r.span[:0], record); err != nil {
		return err
	}
	if err := r.decoder.Decode(r.span, math.MinInt64, math.MaxInt64); err != nil {
		return err
	}
	r.decoded = offset
	return nil
}

func (r *chunkReader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.decoder != nil {
		decoders.Put(r.decoder)
	}
	r.decoder, r.decoded = nil, 0
	r.end()
	return nil
}
