package packed

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"math"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

const (
	// Spans lie within aligned windows of eight hours, so that replicas cut them alike.
	windowMs = 8 * 3_600_000
	// spanSamples trades bytes against the time to read one sample. Half as many take 8 % more bytes, and twice as many
	// save 4 %, while a lookup's time grows in proportion.
	spanSamples = 1024
	// minSharedBytes is the size from which a column of values gets a record of its own.
	minSharedBytes = 24
	// knownColumns limits the columns of one generation; see columnSet.
	knownColumns = 1 << 16
	// WriterBytes is the most memory that a Writer needs.
	WriterBytes = 2*knownColumns*40 + 1<<20
)

// Sizes describes what a Writer has packed, in bytes of records.
type Sizes struct {
	// Plain is the size of all chunks in a plain block.
	Plain int64
	// Unpacked is the size of the XOR chunks that were kept as they are.
	Unpacked int64
}

// A Writer writes the chunk file of a packed block.
type Writer struct {
	Sizes

	file    *fileWriter
	columns columnSet
	spans   spanWriter

	iterator              chunkenc.Iterator
	counts, times, values []int64 // of the open span
	head, column, buffer  []byte
	entries               []chunks.Meta
}

// NewWriter creates the chunk file in a directory.
func NewWriter(chunksDir string) (*Writer, error) {
	file, err := createFile(chunksDir)
	if err != nil {
		return nil, err
	}
	return &Writer{file: file, columns: columnSet{seed: maphash.MakeSeed()}}, nil
}

// Close makes the file durable.
func (w *Writer) Close() error { return w.file.close() }

// Add writes the sorted chunks of a series, and returns its entries for the index, which are valid until the next call.
func (w *Writer) Add(all []chunks.Meta) (entries []chunks.Meta, err error) {
	for _, m := range all {
		w.Plain += recordBytes(len(m.Chunk.Bytes()))
	}
	w.entries = w.entries[:0]
	for len(all) > 0 {
		w.counts, w.times, w.values = w.counts[:0], w.times[:0], w.values[:0]
		first, taken := all[0], 0
		for taken < len(all) && all[taken].MinTime/windowMs == first.MinTime/windowMs && w.take(all[taken]) {
			taken++
		}
		entry := chunks.Meta{MinTime: first.MinTime, MaxTime: all[max(taken-1, 0)].MaxTime}
		if taken > 0 {
			entry.Ref, err = w.writeSpan()
		} else {
			entry.Ref, err = w.keep(first.Chunk)
		}
		if err != nil {
			return nil, err
		}
		w.entries = append(w.entries, entry)
		all = all[max(taken, 1):]
	}
	return w.entries, nil
}

func (w *Writer) keep(c chunkenc.Chunk) (chunks.ChunkRef, error) {
	if c.Encoding() == chunkenc.EncXOR {
		w.Unpacked += recordBytes(len(c.Bytes()))
	}
	return w.file.write(c.Encoding(), c.Bytes())
}

// take adds a chunk to the open span, if it has room and a reader would restore the chunk.
func (w *Writer) take(m chunks.Meta) bool {
	if m.Chunk.Encoding() != chunkenc.EncXOR {
		return false
	}
	from, n := len(w.times), m.Chunk.NumSamples()
	if n == 0 || n > MaxSamples || from > 0 && from+n > spanSamples {
		return false
	}
	times, values := w.times, w.values
	for w.iterator = m.Chunk.Iterator(w.iterator); w.iterator.Next() == chunkenc.ValFloat; {
		t, v := w.iterator.At()
		if len(times) > 0 && t <= times[len(times)-1] {
			return false
		}
		times = append(times, t)
		values = append(values, int64(math.Float64bits(v)))
	}
	if len(times) != from+n || times[from] != m.MinTime || times[from+n-1] != m.MaxTime {
		return false
	}
	w.buffer = appendXOR(w.buffer[:0], times[from:], values[from:])
	if !bytes.Equal(w.buffer, m.Chunk.Bytes()) {
		return false
	}
	w.counts = append(w.counts, int64(n))
	w.times, w.values = times, values
	return true
}

func (w *Writer) writeSpan() (chunks.ChunkRef, error) {
	w.column = w.spans.appendTimes(w.column[:0], w.counts, w.times)
	times, err := w.share(w.column)
	if err != nil {
		return 0, err
	}
	w.head, w.column = w.spans.appendValues(w.head[:0], w.column[:0], w.values)
	var values chunks.ChunkRef
	if len(w.column) < minSharedBytes {
		w.head = append(w.head, w.column...)
	} else if values, err = w.share(w.column); err != nil {
		return 0, err
	}
	record := binary.AppendUvarint(w.buffer[:0], uint64(len(w.times)))
	record = binary.AppendUvarint(record, uint64(times))
	record = binary.AppendUvarint(record, uint64(values))
	w.buffer = append(record, w.head...)
	return w.file.write(encStoredSpan, w.buffer)
}

// share writes a column, unless the file is known to have it. Reading the block back reveals a collision of hashes.
func (w *Writer) share(column []byte) (ref chunks.ChunkRef, err error) {
	hash := maphash.Bytes(w.columns.seed, column)
	if ref = w.columns.recent[hash]; ref != 0 {
		return ref, nil
	}
	if ref = w.columns.older[hash]; ref == 0 {
		ref, err = w.file.write(encColumn, column)
	}
	w.columns.add(hash, ref)
	return ref, err
}

// A columnSet has the references of the columns that were used last, by their hashes.
type columnSet struct {
	seed          maphash.Seed
	recent, older map[uint64]chunks.ChunkRef
}

func (s *columnSet) add(hash uint64, ref chunks.ChunkRef) {
	if s.recent == nil || len(s.recent) == knownColumns {
		s.older, s.recent = s.recent, map[uint64]chunks.ChunkRef{}
	}
	s.recent[hash] = ref
}
