package journal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"github.com/prometheus/prometheus/tsdb/fileutil"

	"github.com/muster-metrics/muster/tsdb/durable"
)

const (
	nameFormat        = "%d-%d"
	magic             = "mjb1"
	batchHeaderBytes  = 12
	recordHeaderBytes = 14
	anchorBytes       = 32
	minGrowthBytes    = 64 << 10 // a file doubles, by at least this size and at most that of zeros
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	zeros      [1 << 20]byte
	errDamaged = errors.New("a batch is damaged")
)

// A file is one file of the journal. It exists on disk from its first batch on.
type file struct {
	path   string
	number uint64
	since  int64 // see Config.LastSync
	// sources has the sources that may have records, by name. It is nil for a file of an earlier process.
	sources map[string]*Source
	// restored is true if only the file's removal remains. After a failed removal, the file may already be gone.
	restored bool

	out        *os.File
	used, size int64 // the length of the batches, and that with the zeros
}

func newFile(dir string, number uint64, since int64) *file {
	path := filepath.Join(dir, fmt.Sprintf(nameFormat, number, since))
	return &file{path: path, number: number, since: since, sources: map[string]*Source{}}
}

func (f *file) mayHave(source string) bool { return f.sources == nil || f.sources[source] != nil }

// write completes the header of a batch, and durably appends the batch.
func (f *file) write(batch []byte, fsync func(string) error) error {
	if f.out == nil {
		if err := f.create(); err != nil {
			return err
		}
	}
	copy(batch, magic)
	binary.LittleEndian.PutUint32(batch[8:], uint32(len(batch)-batchHeaderBytes))
	binary.LittleEndian.PutUint32(batch[4:], crc32.Checksum(batch[8:], castagnoli))
	at := f.used
	f.used += int64(len(batch))
	if _, err := f.out.WriteAt(batch, at); err != nil {
		return err
	}
	if f.used > f.size {
		ahead := zeros[:min(max(f.used, minGrowthBytes), int64(len(zeros)))]
		if _, err := f.out.WriteAt(ahead, f.used); err != nil {
			return err
		}
		f.size = f.used + int64(len(ahead))
	}
	if fsync != nil {
		return fsync(f.path)
	}
	return fileutil.Fdatasync(f.out)
}

func (f *file) create() (err error) {
	dir := filepath.Dir(f.path)
	if _, err := os.Stat(dir); err != nil {
		if err := durable.MakeDir(dir); err != nil {
			return err
		}
	}
	f.out, err = os.OpenFile(f.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return durable.Sync(dir)
}

// A record has bytes of a segment. Its data is valid until the next record is read.
type record struct {
	name         string
	offset       int64 // of the data
	anchor, data []byte
}

func anchorLength(offset int64) int { return int(min(offset, anchorBytes)) }

func appendRecordHeader(b []byte, name string, offset int64) []byte {
	b = binary.LittleEndian.AppendUint16(b, uint16(len(name)))
	b = binary.LittleEndian.AppendUint64(b, uint64(offset))
	b = binary.LittleEndian.AppendUint32(b, 0)
	return append(b, name...)
}

func setDataLength(header []byte, n int) { binary.LittleEndian.PutUint32(header[10:], uint32(n)) }

// read visits the records up to the first invalid batch. It returns errDamaged if a valid batch follows.
func (f *file) read(visit func(record)) error {
	in, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer in.Close()
	var b bytes.Buffer
	for {
		b.Reset()
		_, err := io.CopyN(&b, in, batchHeaderBytes)
		if err == nil {
			_, err = io.CopyN(&b, in, int64(binary.LittleEndian.Uint32(b.Bytes()[8:])))
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if !startsWithBatch(b.Bytes()) {
			break
		}
		if err := visitRecords(b.Bytes()[batchHeaderBytes:], visit); err != nil {
			return err
		}
	}
	if _, err := b.ReadFrom(in); err != nil {
		return err
	}
	for rest := b.Bytes(); ; rest = rest[1:] {
		i := bytes.Index(rest, []byte(magic))
		if i < 0 {
			return nil
		}
		rest = rest[i:]
		if startsWithBatch(rest) {
			return errDamaged
		}
	}
}

func startsWithBatch(b []byte) bool {
	if len(b) < batchHeaderBytes || string(b[:len(magic)]) != magic {
		return false
	}
	end := batchHeaderBytes + int64(binary.LittleEndian.Uint32(b[8:]))
	return end <= int64(len(b)) && binary.LittleEndian.Uint32(b[4:]) == crc32.Checksum(b[8:end], castagnoli)
}

func visitRecords(b []byte, visit func(record)) error {
	for len(b) > 0 {
		if len(b) < recordHeaderBytes {
			return errDamaged
		}
		offset := int64(binary.LittleEndian.Uint64(b[2:]))
		anchor := recordHeaderBytes + int(binary.LittleEndian.Uint16(b))
		data := anchor + anchorLength(offset)
		end := anchor + int(binary.LittleEndian.Uint32(b[10:]))
		if offset <= 0 || data > end || end > len(b) {
			return errDamaged
		}
		name := string(b[recordHeaderBytes:anchor])
		if !filepath.IsLocal(name) {
			return errDamaged
		}
		visit(record{name: name, offset: offset, anchor: b[anchor:data], data: b[data:end]})
		b = b[end:]
	}
	return nil
}
