// Package indexfile decodes the series of a block's index with a table of all symbol positions. Prometheus' reader
// keeps every 32nd position, and walks from there for each label value, which dominates the time of a scan.
// Prometheus' tsdb/docs/format/index.md describes the file.
package indexfile

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"os"
	"syscall"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/index"
)

// A File is a memory-mapped index in format 2. It holds no file descriptor.
type File struct {
	data    mapping
	symbols []uint32 // position of each symbol in the file
	decoder index.Decoder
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
	f.decoder.LookupSymbol = f.symbol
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

func (f *File) symbol(_ context.Context, n uint32) (string, error) {
	if int(n) >= len(f.symbols) {
		return "", encoding.ErrInvalidSize
	}
	entry := f.data[f.symbols[n]:] // readSymbols has checked its length
	length, size := binary.Uvarint(entry)
	return unsafe.String(unsafe.SliceData(entry[size:]), length), nil
}

// Entry returns the encoded series with the given reference, and verifies its checksum.
func (f *File) Entry(ref storage.SeriesRef) encoding.Decbuf {
	const alignment = 16
	return encoding.NewDecbufUvarintAt(&f.data, int(ref)*alignment, castagnoli)
}

// Series is like index.Reader.Series, but the builder's strings point into the file, and are valid until Close.
func (f *File) Series(ref storage.SeriesRef, builder *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	entry := f.Entry(ref)
	if entry.Err() != nil {
		return entry.Err()
	}
	return f.decoder.Series(entry.Get(), builder, metas)
}
