package blockdir

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/util/annotations"
)

// A Stream is a storage.ChunkSeriesSet that reads a block's series once, in label order, and verifies their checksums.
// Unlike a Reader, it does not map the chunk files, so its memory does not grow with the block. Its errors wrap
// ErrDamaged as those of Check do. It ignores tombstones.
type Stream struct {
	Block

	ctx     context.Context
	index   promtsdb.IndexReader
	refs    index.Postings
	builder labels.ScratchBuilder
	at      storage.ChunkSeries
	err     error

	file *os.File // the current chunk file, or nil
	from *bufio.Reader
	size int64
	next chunks.BlockChunkRef // position of the field from
}

// OpenStream opens a finished block, and verifies its postings. The caller must close the Stream.
func OpenStream(ctx context.Context, dir string, id ulid.ULID) (*Stream, error) {
	b, err := Probe(dir, id)
	if err != nil {
		return nil, err
	}
	s := &Stream{Block: b, ctx: ctx, from: bufio.NewReaderSize(nil, 64<<10)}
	if s.index, err = OpenIndex(dir); err != nil {
		return nil, classifyError(dir, err)
	}
	if s.err = readPostings(ctx, s.index); s.err == nil {
		name, value := index.AllPostingsKey()
		s.refs, s.err = s.index.Postings(ctx, name, value)
	}
	if s.err != nil {
		return nil, errors.Join(s.Err(), s.Close())
	}
	return s, nil
}

// Next reads the next series.
func (s *Stream) Next() bool {
	if s.err != nil || s.ctx.Err() != nil {
		return false
	}
	if !s.refs.Next() {
		s.err = s.refs.Err()
		return false
	}
	var metas []chunks.Meta
	s.err = s.index.Series(s.refs.At(), &s.builder, &metas)
	for i := 0; i < len(metas) && s.err == nil; i++ {
		metas[i].Chunk, s.err = s.readChunk(chunks.BlockChunkRef(metas[i].Ref))
	}
	s.at = &storage.ChunkSeriesEntry{
		Lset:            s.builder.Labels(),
		ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator { return storage.NewListChunkSeriesIterator(metas...) },
	}
	return s.err == nil
}

// readChunk reads a chunk, which is stored as the length of its data, its encoding, its data and a checksum.
func (s *Stream) readChunk(ref chunks.BlockChunkRef) (chunkenc.Chunk, error) {
	if err := s.seek(ref); err != nil {
		return nil, err
	}
	length, err := binary.ReadUvarint(s.from)
	if err != nil {
		return nil, err
	}
	if length > uint64(s.size) {
		return nil, errors.New("a chunk is longer than its file")
	}
	stored := make([]byte, 1+length+4)
	if _, err := io.ReadFull(s.from, stored); err != nil {
		return nil, err
	}
	if Checksum(stored[:1+length]) != binary.BigEndian.Uint32(stored[1+length:]) {
		return nil, errors.New("a chunk has a wrong checksum")
	}
	var prefix [binary.MaxVarintLen64]byte
	s.next = ref + chunks.BlockChunkRef(binary.PutUvarint(prefix[:], length)+len(stored))
	return chunkenc.FromData(chunkenc.Encoding(stored[0]), stored[1:1+length])
}

func (s *Stream) seek(ref chunks.BlockChunkRef) error {
	if s.file != nil && ref == s.next {
		return nil
	}
	s.closeFile()
	segment, offset := ref.Unpack()
	file, err := os.Open(filepath.Join(s.Dir, ChunksName, fmt.Sprintf("%06d", segment+1)))
	if err != nil {
		return err
	}
	s.file = file
	if s.size, err = file.Seek(0, io.SeekEnd); err != nil {
		return err
	}
	s.from.Reset(io.NewSectionReader(file, int64(offset), s.size))
	return nil
}

func (s *Stream) closeFile() {
	if s.file != nil {
		_ = s.file.Close() // it was only read
		s.file = nil
	}
}

// At returns the current series, which stays valid.
func (s *Stream) At() storage.ChunkSeries { return s.at }

// Warnings returns nil.
func (*Stream) Warnings() annotations.Annotations { return nil }

// Err returns the error that has ended the series.
func (s *Stream) Err() error {
	if err := s.ctx.Err(); err != nil {
		return err
	}
	return classifyError(s.Dir, s.err)
}

// Close closes the block's files.
func (s *Stream) Close() error {
	s.closeFile()
	return s.index.Close()
}
