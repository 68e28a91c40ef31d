package blockdir

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/pace"
	"github.com/muster-metrics/muster/tsdb/packed"
)

// A Writer writes the chunks and the index of a block from a sorted stream of series.
//
// An index starts with the sorted table of all label names and values, so it can only be written
// after the last series. Until then, the index entries are kept in a temporary file, and only the
// distinct label strings stay in memory.
type Writer struct {
	// Throttle paces the writing of the index.
	Throttle pace.Throttle

	dir     string
	chunks  chunkWriter // nil once it is closed
	file    *os.File    // unlinked temporary file with the index entries
	entries *bufio.Writer
	entry   encoding.Encbuf
	size    int64
	symbols map[string]struct{}
	meta    promtsdb.BlockMeta
	end     func() // see StartWriting
}

// NewWriter starts a block in the empty directory dir. Each chunk file is preallocated with
// segmentBytes. The caller must close the Writer.
func NewWriter(dir string, segmentBytes int64) (*Writer, error) {
	return newWriter(dir, func(chunksDir string) (chunkWriter, error) {
		files, err := chunks.NewWriter(chunksDir, chunks.WithSegmentSize(segmentBytes))
		return plainWriter{files}, err
	})
}

// NewWriterOf is like NewWriter, but can write a packed block, which preallocates nothing.
func NewWriterOf(dir string, isPacked bool, segmentBytes int64) (*Writer, error) {
	if !isPacked {
		return NewWriter(dir, segmentBytes)
	}
	return newWriter(dir, func(chunksDir string) (chunkWriter, error) { return packed.NewWriter(chunksDir) })
}

// A chunkWriter writes the chunks of a series, and returns its entries for the index.
type chunkWriter interface {
	Add([]chunks.Meta) ([]chunks.Meta, error)
	Close() error
}

type plainWriter struct{ *chunks.Writer }

func (w plainWriter) Add(all []chunks.Meta) ([]chunks.Meta, error) { return all, w.WriteChunks(all...) }

func newWriter(dir string, create func(chunksDir string) (chunkWriter, error)) (*Writer, error) {
	file, err := os.CreateTemp(dir, "entries")
	if err != nil {
		return nil, err
	}
	w := &Writer{
		dir: dir, file: file, entries: bufio.NewWriter(file), symbols: map[string]struct{}{},
		meta: promtsdb.BlockMeta{MinTime: math.MaxInt64, MaxTime: math.MinInt64, Version: 1},
	}
	if err = os.Remove(file.Name()); err == nil {
		w.chunks, err = create(filepath.Join(dir, ChunksName))
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	w.end = StartWriting(0)
	return w, nil
}

// Add writes a series, unless it has no chunks. Series must be added in label order, and their chunks
// must be sorted and must not overlap. Add may overwrite the chunks' Ref fields.
func (w *Writer) Add(ls labels.Labels, metas []chunks.Meta) error {
	if len(metas) == 0 {
		return nil
	}
	for _, c := range metas {
		CountChunk(&w.meta.Stats, c.Chunk)
	}
	metas, err := w.chunks.Add(metas)
	if err != nil {
		return err
	}
	e := &w.entry
	e.Reset()
	e.PutBE32(0) // space for the entry's length
	e.PutUvarint(ls.Len())
	ls.Range(func(l labels.Label) {
		for _, text := range [...]string{l.Name, l.Value} {
			if _, known := w.symbols[text]; !known {
				w.symbols[strings.Clone(text)] = struct{}{}
			}
			e.PutUvarintStr(text)
		}
	})
	for _, c := range metas {
		e.PutVarint64(c.MinTime)
		e.PutVarint64(c.MaxTime)
		e.PutUvarint64(uint64(c.Ref))
		w.meta.MinTime, w.meta.MaxTime = min(w.meta.MinTime, c.MinTime), max(w.meta.MaxTime, c.MaxTime+1)
	}
	binary.BigEndian.PutUint32(e.B, uint32(e.Len()-4))
	w.meta.Stats.NumSeries++
	w.size += int64(e.Len())
	_, err = w.entries.Write(e.Get())
	return err
}

// EntryBytes returns the size of the temporary file with the index entries. The index is usually
// smaller.
func (w *Writer) EntryBytes() int64 { return w.size }

// Finish writes the index and returns the block's metadata, without writing meta.json. If no series
// was added, the metadata is empty and the directory should be discarded.
func (w *Writer) Finish(ctx context.Context) (promtsdb.BlockMeta, error) {
	packer, isPacked := w.chunks.(*packed.Writer)
	err := errors.Join(w.chunks.Close(), w.entries.Flush())
	w.chunks = nil
	if err != nil || w.meta.Stats.NumSeries == 0 {
		return promtsdb.BlockMeta{}, err
	}
	if isPacked {
		markPacked(&w.meta, packer.Sizes)
	} else if err := TrimChunks(w.dir, filepath.Join(w.dir, "copies")); err != nil {
		return promtsdb.BlockMeta{}, err
	}
	return w.meta, w.writeIndex(ctx)
}

func (w *Writer) writeIndex(ctx context.Context) (err error) {
	ix, err := index.NewWriter(ctx, filepath.Join(w.dir, IndexName))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, ix.Close()) }()
	for _, s := range slices.Sorted(maps.Keys(w.symbols)) {
		if err := ix.AddSymbol(s); err != nil {
			return err
		}
	}
	w.symbols = nil
	r := entryReader{from: bufio.NewReader(io.NewSectionReader(w.file, 0, w.size))}
	for ref := range storage.SeriesRef(w.meta.Stats.NumSeries) {
		w.Throttle.Step(ctx)
		if err := r.next(); err != nil {
			return err
		}
		if err := ix.AddSeries(ref, r.labels.Labels(), r.chunks...); err != nil {
			return err
		}
	}
	return nil
}

// Close releases the Writer's files.
func (w *Writer) Close() error {
	w.end()
	if w.chunks != nil {
		return errors.Join(w.chunks.Close(), w.file.Close())
	}
	return w.file.Close()
}

// entryReader decodes the index entries that Writer.Add wrote, reusing its buffers.
type entryReader struct {
	from   io.Reader
	buf    []byte
	labels labels.ScratchBuilder
	chunks []chunks.Meta
}

func (r *entryReader) read(n int) error {
	r.buf = slices.Grow(r.buf[:0], n)[:n]
	_, err := io.ReadFull(r.from, r.buf)
	return err
}

func (r *entryReader) next() error {
	if err := r.read(4); err != nil {
		return err
	}
	if err := r.read(int(binary.BigEndian.Uint32(r.buf))); err != nil {
		return err
	}
	d := encoding.Decbuf{B: r.buf}
	entry := string(r.buf) // one allocation for all label strings
	nextString := func() string {
		length := len(d.UvarintBytes())
		end := len(entry) - d.Len()
		return entry[end-length : end]
	}
	r.labels.Reset()
	for range d.Uvarint() {
		r.labels.Add(nextString(), nextString())
	}
	for r.chunks = r.chunks[:0]; d.Len() > 0 && d.Err() == nil; {
		r.chunks = append(r.chunks, chunks.Meta{MinTime: d.Varint64(), MaxTime: d.Varint64(), Ref: chunks.ChunkRef(d.Uvarint64())})
	}
	return d.Err()
}
