package reader

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
)

const (
	// A batch has at most batchSeries series, and ends with the series that reaches batchChunks chunks.
	batchSeries, batchChunks = 1024, 8192
	// Memory of a series and of a chunk in a batch, in bytes, excluding labels and samples.
	seriesCost, chunkCost = 96, 80
	// seriesAlignment is the unit of series references from index format 2 on.
	seriesAlignment = 16
)

// Series calls visit once for each selected series that has chunks in the period. The chunks are whole and in the
// heap, or nil if skipChunks is set. Several series may have the same labels after external labels are applied.
func (c *Cache) Series(ctx context.Context, q Query, skipChunks bool, visit func(labels.Labels, []chunks.Meta) error) error {
	s := &scan{skipChunks: skipChunks, visit: visit}
	err := c.run(ctx, q, func(r *read) error { return r.eachSeries(ctx, s) })
	return withPart(err, q, batchFrom(s.next, skipChunks))
}

// scan holds the state that the attempts of a query share.
type scan struct {
	skipChunks bool
	headers    bool // whether to verify the headers of the chunk files, which queries do not need
	visit      func(labels.Labels, []chunks.Meta) error
	next       storage.SeriesRef // earlier series have been visited
}

// entry is a series with the references of its chunks in the period.
type entry struct {
	ref    storage.SeriesRef
	labels labels.Labels
	chunks []chunks.Meta
}

func (r *read) eachSeries(ctx context.Context, s *scan) error {
	selected, err := r.postings(ctx)
	if err != nil {
		return err
	}
	var refs []storage.SeriesRef
	for more := true; more; {
		more = selected.Next()
		if more && selected.At() >= s.next {
			refs = append(refs, selected.At())
		}
		if !more || len(refs) == batchSeries {
			if err := r.visitSeries(ctx, s, refs); err != nil {
				return err
			}
			refs = refs[:0]
		}
	}
	return selected.Err()
}

func (r *read) visitSeries(ctx context.Context, s *scan, refs []storage.SeriesRef) error {
	offsets := make([]int, len(refs))
	for i, ref := range refs {
		offsets[i] = int(ref)
		if r.index.Version() != index.FormatV1 {
			offsets[i] *= seriesAlignment
		}
	}
	if err := r.fetchRecords(ctx, r.index.file, seriesFraming, offsets); err != nil {
		return err
	}
	for charged := r.charged; len(refs) > 0 && ctx.Err() == nil; {
		batch, rest, err := r.decodeBatch(refs, s.skipChunks)
		if err != nil {
			return err
		}
		if err := r.visitBatch(ctx, s, batch); err != nil {
			return err
		}
		refs = rest
		r.refundTo(charged)
		r.Progress(false)
	}
	return ctx.Err()
}

// decodeBatch decodes and charges the first series, and also returns the remaining references.
func (r *read) decodeBatch(refs []storage.SeriesRef, skipChunks bool) (batch []entry, rest []storage.SeriesRef, _ error) {
	var stored labels.ScratchBuilder
	var metas []chunks.Meta
	final := labels.NewBuilder(labels.EmptyLabels())
	for total := 0; len(refs) > 0 && total < batchChunks; refs = refs[1:] {
		if err := r.index.Series(refs[0], &stored, &metas); err != nil {
			return nil, nil, fmt.Errorf("index: series %d: %w", refs[0], err)
		}
		metas = slices.DeleteFunc(metas, func(m chunks.Meta) bool { return !m.OverlapsClosedInterval(r.Period.Begin, r.Period.End) })
		if len(metas) == 0 {
			continue
		}
		stored.Sort() // old releases of Prometheus could store unsorted labels
		final.Reset(stored.Labels())
		for name, value := range r.external {
			final.Set(name, value)
		}
		e := entry{ref: refs[0], labels: final.Labels()}
		if !skipChunks {
			e.chunks = slices.Clone(metas)
		}
		if err := r.charge(seriesCost + int(e.labels.ByteSize()) + chunkCost*len(e.chunks)); err != nil {
			return nil, nil, err
		}
		total += len(e.chunks)
		batch = append(batch, e)
	}
	return batch, refs, nil
}

// visitBatch fetches the chunks of a batch and visits its series. It halves a batch that exceeds the whole cache.
func (r *read) visitBatch(ctx context.Context, s *scan, batch []entry) error {
	err := r.fetchAndVisit(ctx, s, batch)
	if !r.overflowed || !lacksSpace(err) || len(batch) == 1 {
		return err
	}
	if err := r.visitBatch(ctx, s, batch[:len(batch)/2]); err != nil {
		return err
	}
	return r.visitBatch(ctx, s, batch[len(batch)/2:])
}

func (r *read) fetchAndVisit(ctx context.Context, s *scan, batch []entry) error {
	offsets := map[int][]int{} // by segment
	for _, e := range batch {
		for _, m := range e.chunks {
			segment, at := chunks.BlockChunkRef(m.Ref).Unpack()
			offsets[segment] = append(offsets[segment], at)
		}
	}
	segments := map[int]*file{}
	for segment, at := range offsets {
		f := r.acquire(fmt.Sprintf("chunks/%06d", segment+1))
		defer r.cache.release(f)
		segments[segment] = f
		if err := r.fetchChunks(ctx, f, at); err != nil {
			return err
		}
		if s.headers {
			if err := r.verifyHeader(ctx, f); err != nil {
				return err
			}
		}
	}
	for i, e := range batch {
		charged := r.charged
		if err := r.copyChunks(e.chunks, segments); err != nil {
			return err
		}
		r.refundTo(charged) // the caller charges the chunks that it keeps
		if err := s.visit(e.labels, e.chunks); err != nil {
			return externalError{err}
		}
		s.next = e.ref + 1
		batch[i] = entry{}
	}
	return nil
}

func (r *read) fetchChunks(ctx context.Context, f *file, offsets []int) error {
	if err := f.opening.Acquire(ctx, 1); err != nil {
		return externalError{err}
	}
	err := r.open(ctx, f, r.index.sizes[f.name])
	f.opening.Release(1)
	if err != nil {
		return err
	}
	return r.fetchRecords(ctx, f, chunkFraming, offsets)
}

// copyChunks verifies fetched chunks, and stores charged copies of them in their metas.
func (r *read) copyChunks(metas []chunks.Meta, segments map[int]*file) (err error) {
	records, size := make([][]byte, len(metas)), 0
	for i, m := range metas {
		segment, at := chunks.BlockChunkRef(m.Ref).Unpack()
		f := segments[segment]
		header, length := chunkFraming(f.data[at:])
		record := f.data[at+header:]
		if crc32.Checksum(record[:length], castagnoli) != binary.BigEndian.Uint32(record[length:]) {
			return fmt.Errorf("%s has a wrong checksum at offset %d", f.name, at)
		}
		records[i] = record[:length]
		size += int(length)
	}
	if err := r.charge(size); err != nil {
		return err
	}
	copies := slices.Concat(records...)
	for i, record := range records {
		n := len(record)
		if metas[i].Chunk, err = chunkenc.FromData(chunkenc.Encoding(record[0]), copies[1:n:n]); err != nil {
			return err
		}
		if !StartsInRange(metas[i]) { // the checksums of another block's file are valid too
			return fmt.Errorf("chunk %d has samples of another time", metas[i].Ref)
		}
		copies = copies[n:]
	}
	return nil
}

// StartsInRange reports whether a chunk has a first sample, and whether that sample is within its time range.
func StartsInRange(m chunks.Meta) bool {
	if m.Chunk.Encoding() == chunkenc.EncXOR { // avoid allocating an iterator
		first, n := binary.Varint(m.Chunk.Bytes()[2:])
		return n > 0 && m.OverlapsClosedInterval(first, first)
	}
	it := m.Chunk.Iterator(nil)
	return it.Next() != chunkenc.ValNone && m.OverlapsClosedInterval(it.AtT(), it.AtT())
}
