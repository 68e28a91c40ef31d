// Package indexfile decodes the series of a block's index with a table of all symbol positions. Prometheus' reader
// keeps every 32nd position, and walks from there for each label value, which dominates the time of a scan.
// Prometheus' tsdb/docs/format/index.md describes the file.
package indexfile

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"os"
	"syscall"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/index"
)

// A File is a memory-mapped index in format 2. It holds no file descriptor, and is not safe for concurrent use.
type File struct {
	data    mapping
	symbols []uint32 // position of each symbol in the file
	encoded []byte   // buffer for the result of Series
}

type mapping []byte

func (m mapping) Len() int                    { return len(m) }
func (m mapping) Range(start, end int) []byte { return m[start:end] }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var errManySymbols = errors.New("the index has too many symbols")

// Open maps an index file and reads its symbol table. It fails without reading a table of more than maxSymbols.
func Open(path string, maxSymbols int) (*File, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	data, err := syscall.Mmap(int(file.Fd()), 0, int(info.Size()), syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	f := &File{data: data}
	if err := f.readSymbols(maxSymbols); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// Close unmaps the file.
func (f *File) Close() { _ = syscall.Munmap(f.data) } // it fails only for an invalid mapping

// Bytes returns the File's size in the heap.
func (f *File) Bytes() int64 { return 4 * int64(len(f.symbols)) }

func (f *File) readSymbols(maxSymbols int) error {
	toc, err := index.NewTOCFromByteSlice(f.data)
	if err != nil {
		return err
	}
	if f.data[index.HeaderLen-1] != index.FormatV2 || toc.Series > math.MaxUint32 {
		return errors.ErrUnsupported
	}
	unverified := encoding.NewDecbufAt(f.data, int(toc.Symbols), nil)
	if unverified.Be32int() > maxSymbols {
		return errManySymbols
	}
	d := encoding.NewDecbufAt(f.data, int(toc.Symbols), castagnoli)
	end := int(toc.Symbols) + 4 + d.Len()
	f.symbols = make([]uint32, min(d.Be32int(), end))
	for i := range f.symbols {
		f.symbols[i] = uint32(end - d.Len())
		d.UvarintBytes()
	}
	return d.Err()
}

// entry returns the encoded series with the given reference, and verifies its checksum.
func (f *File) entry(ref storage.SeriesRef) encoding.Decbuf {
	const alignment = 16
	return encoding.NewDecbufUvarintAt(&f.data, int(ref)*alignment, castagnoli)
}

// Series returns the labels of a series as labels.Labels.Bytes would, and stores its chunks in metas unless that is
// nil. The result is valid until the next call.
func (f *File) Series(ref storage.SeriesRef, metas *[]chunks.Meta) ([]byte, error) {
	const longString, maxString = 255, 1<<24 - 1
	entry := f.entry(ref)
	out := f.encoded[:0]
	for range 2 * entry.Uvarint() {
		symbol, size := binary.Uvarint(entry.B)
		if size <= 0 || symbol >= uint64(len(f.symbols)) {
			return nil, encoding.ErrInvalidSize
		}
		entry.B = entry.B[size:]
		text := f.data[f.symbols[symbol]:] // readSymbols has checked its length
		length, size := binary.Uvarint(text)
		switch {
		case length < longString:
			out = append(out, byte(length))
		case length <= maxString:
			out = append(out, longString, byte(length), byte(length>>8), byte(length>>16))
		default:
			return nil, encoding.ErrInvalidSize
		}
		out = append(out, text[size:][:length]...)
	}
	f.encoded = out
	if metas == nil {
		return out, entry.Err()
	}
	return out, readChunks(entry, metas)
}

// Chunks is like Series, but skips the labels.
func (f *File) Chunks(ref storage.SeriesRef, metas *[]chunks.Meta) error {
	entry := f.entry(ref)
	skipped := 0
	for left := 2 * entry.Uvarint(); left > 0 && skipped < len(entry.B); skipped++ {
		if entry.B[skipped] < 0x80 { // the last byte of a varint
			left--
		}
	}
	entry.Skip(skipped)
	return readChunks(entry, metas)
}

// readChunks decodes the part of an entry that follows its labels.
func readChunks(entry encoding.Decbuf, metas *[]chunks.Meta) error {
	*metas = (*metas)[:0]
	var from, to, ref int64
	for i := range entry.Uvarint() {
		if i == 0 {
			from = entry.Varint64()
			to = from + int64(entry.Uvarint64())
			ref = int64(entry.Uvarint64())
		} else {
			from = to + int64(entry.Uvarint64())
			to = from + int64(entry.Uvarint64())
			ref += entry.Varint64()
		}
		if entry.Err() != nil {
			break
		}
		*metas = append(*metas, chunks.Meta{Ref: chunks.ChunkRef(ref), MinTime: from, MaxTime: to})
	}
	return entry.Err()
}
