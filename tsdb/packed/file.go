package packed

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// A packed block has one chunk file. Its records have Prometheus' form, and their references are their offsets.
const (
	fileName = "000001"
	// header has Prometheus' magic number and a version that Prometheus and Thanos refuse.
	header = "\x85\xbd\x40\xdd\x81\x00\x00\x00"

	encStoredSpan chunkenc.Encoding = 128
	encColumn     chunkenc.Encoding = 129
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// IsPacked reports whether the chunk files in a directory are packed. Missing and short files are not.
func IsPacked(chunksDir string) (bool, error) {
	var start [len(header)]byte
	f, err := os.Open(filepath.Join(chunksDir, fileName))
	if err == nil {
		defer f.Close() // it is only read
		_, err = f.ReadAt(start[:], 0)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.EOF) {
		return false, nil
	}
	return string(start[:]) == header, err
}

// recordBytes returns the size of a record with that much data.
func recordBytes(data int) int64 {
	var size [binary.MaxVarintLen64]byte
	return int64(binary.PutUvarint(size[:], uint64(data)) + 1 + data + crc32.Size)
}

// A fileWriter appends records. It preallocates no space, because a nearly full disk needs packing most.
type fileWriter struct {
	file   *os.File
	to     *bufio.Writer
	size   int64
	record []byte
}

func createFile(chunksDir string) (*fileWriter, error) {
	if err := os.MkdirAll(chunksDir, 0o750); err != nil {
		return nil, err
	}
	file, err := os.Create(filepath.Join(chunksDir, fileName))
	if err != nil {
		return nil, err
	}
	w := &fileWriter{file: file, to: bufio.NewWriterSize(file, 128<<10), size: int64(len(header))}
	_, _ = w.to.WriteString(header) // it fits into the buffer
	return w, nil
}

func (w *fileWriter) write(e chunkenc.Encoding, data []byte) (chunks.ChunkRef, error) {
	ref := chunks.ChunkRef(w.size)
	b := binary.AppendUvarint(w.record[:0], uint64(len(data)))
	checked := len(b)
	b = append(append(b, byte(e)), data...)
	w.record = binary.BigEndian.AppendUint32(b, crc32.Checksum(b[checked:], castagnoli))
	w.size += int64(len(w.record))
	_, err := w.to.Write(w.record)
	return ref, err
}

// close makes the file durable.
func (w *fileWriter) close() error {
	err := w.to.Flush()
	if err == nil {
		err = w.file.Sync()
	}
	if err := errors.Join(err, w.file.Close()); err != nil {
		return err
	}
	return durable.Sync(filepath.Dir(w.file.Name()))
}

// records has the bytes of a chunk file.
type records []byte

func (all records) hasHeader() bool { return bytes.HasPrefix(all, []byte(header)) }

// read verifies a record, whose data is a part of the file.
func (all records) read(ref uint64) (chunkenc.Encoding, []byte, error) {
	c := cursor{data: all[min(ref, uint64(len(all))):]}
	size := c.unsigned(uint64(len(all)))
	if c.failed || ref < uint64(len(header)) || 1+size+crc32.Size > uint64(len(c.data)) {
		return 0, nil, fmt.Errorf("%w: the record at %d is not within its file", ErrMalformed, ref)
	}
	checked := c.data[: 1+size : 1+size]
	if crc32.Checksum(checked, castagnoli) != binary.BigEndian.Uint32(c.data[1+size:]) {
		return 0, nil, fmt.Errorf("%w: the record at %d has a wrong checksum", ErrMalformed, ref)
	}
	return chunkenc.Encoding(checked[0]), checked[1:], nil
}

// column reads the column at a reference.
func (all records) column(ref uint64) ([]byte, error) {
	e, data, err := all.read(ref)
	if err == nil && e != encColumn {
		return nil, fmt.Errorf("%w: the record at %d is no column", ErrMalformed, ref)
	}
	return data, err
}

// A storedSpan is the record of a span.
type storedSpan struct {
	samples       uint64
	times, values uint64 // references of columns; values is 0 if rest has its column
	rest          []byte
}

func parseStoredSpan(data []byte) (s storedSpan, _ error) {
	c := cursor{data: data}
	s.samples = c.unsigned(MaxSamples)
	s.times = c.unsigned(maxOffset)
	s.values = c.unsigned(maxOffset)
	s.rest = c.data
	if c.failed {
		return s, ErrMalformed
	}
	return s, nil
}

// appendSpan appends the Span of a record.
func (all records) appendSpan(to, record []byte) (Span, error) {
	s, err := parseStoredSpan(record)
	if err != nil {
		return nil, err
	}
	times, err := all.column(s.times)
	var values []byte
	if err == nil && s.values != 0 {
		values, err = all.column(s.values)
	}
	if err != nil {
		return nil, err
	}
	to = slices.Grow(to, 2+binary.MaxVarintLen32+len(times)+len(s.rest)+len(values))
	to = appendBytes(binary.BigEndian.AppendUint16(to, uint16(s.samples)), times)
	return append(append(to, s.rest...), values...), nil
}
