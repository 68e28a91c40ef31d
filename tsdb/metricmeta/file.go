package metricmeta

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// A catalogFile is the append-only file of a catalog. It has a header line, followed by one record
// for each description that was new or was received again after refreshAfter. The last record of a
// description takes precedence. Fixed-size integers are little-endian.
//
//	length  4 bytes  size of the body
//	crc32c  4 bytes  checksum of the body
//	body    8 bytes  time last received, in Unix milliseconds
//	        ...      family, type, help and unit, each prefixed with its length as a uvarint
//
// A crash can truncate the file at any byte. Reading stops at the first incomplete record or
// checksum mismatch, and the next write then rewrites the file. The file is also rewritten when
// most of its records are obsolete.
type catalogFile struct {
	path string
	size int // file size in bytes; 0 if the file is missing, corrupt or incomplete, and must be rewritten
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

const (
	catalogName     = "metadata.log"
	catalogHeader   = "muster metadata 1\n"
	recordHead      = 8
	maxRecord       = 1 << 20
	smallCatalog    = 64 << 10 // file size below which the file is not rewritten to drop obsolete records
	maxCatalogRatio = 3        // maximum ratio of the file size to the size of its live entries
	maxCatalogLog   = maxCatalogRatio*maxCatalogBytes + maxRecord
)

func catalogFileIn(dir string) catalogFile { return catalogFile{path: filepath.Join(dir, catalogName)} }

// read calls the given function for each record, in order. It returns false if the file is corrupt
// or truncated.
func (f *catalogFile) read(take func(description)) (whole bool, err error) {
	info, err := os.Stat(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("read metadata: %w", err)
	}
	if info.Size() > maxCatalogLog {
		return false, nil
	}
	b, err := os.ReadFile(f.path)
	if err != nil {
		return false, fmt.Errorf("read metadata: %w", err)
	}
	if !bytes.HasPrefix(b, []byte(catalogHeader)) {
		return false, nil
	}
	for rest := b[len(catalogHeader):]; len(rest) > 0; {
		d, after, ok := decodeDescription(rest)
		if !ok {
			return false, nil
		}
		take(d)
		rest = after
	}
	f.size = len(b)
	return true, nil
}

// tooLarge reports whether the file must be rewritten: it is unusable, or appending the given
// number of bytes would make it far larger than its live content.
func (f *catalogFile) tooLarge(more, content int) bool {
	return f.size == 0 || f.size+more > max(smallCatalog, maxCatalogRatio*content)
}

// append appends encoded records to the file.
func (f *catalogFile) append(records []byte) error {
	size := f.size + len(records)
	f.size = 0 // mark the file for rewriting until the write succeeds, because a failure may leave a partial record
	file, err := os.OpenFile(f.path, os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("write metadata: %w", err)
	}
	_, err = file.Write(records)
	if err := errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("write metadata: %w", err)
	}
	f.size = size
	return nil
}

// rewrite atomically replaces the file with the given metadata entries.
func (f *catalogFile) rewrite(all []description) error {
	b := []byte(catalogHeader)
	for _, d := range all {
		b = appendDescription(b, d)
	}
	f.size = 0
	if err := durable.WriteFile(f.path, b); err != nil {
		return fmt.Errorf("write metadata: %w", err)
	}
	f.size = len(b)
	return nil
}

func (f *catalogFile) sync() error {
	if err := durable.Sync(f.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("sync metadata: %w", err)
	}
	return nil
}

// appendDescription appends the encoded record of d to dst.
func appendDescription(dst []byte, d description) []byte {
	start := len(dst)
	dst = append(dst, make([]byte, recordHead)...)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(d.seen))
	for _, s := range []string{d.Family, d.Type, d.Help, d.Unit} {
		dst = append(binary.AppendUvarint(dst, uint64(len(s))), s...)
	}
	body := dst[start+recordHead:]
	binary.LittleEndian.PutUint32(dst[start:], uint32(len(body)))
	binary.LittleEndian.PutUint32(dst[start+4:], crc32.Checksum(body, castagnoli))
	return dst
}

// decodeDescription decodes the first record in b, and also returns the remaining bytes.
func decodeDescription(b []byte) (d description, rest []byte, ok bool) {
	if len(b) < recordHead {
		return d, nil, false
	}
	n := int(binary.LittleEndian.Uint32(b))
	if n < 8 || n > maxRecord || n > len(b)-recordHead {
		return d, nil, false
	}
	body := b[recordHead : recordHead+n]
	if crc32.Checksum(body, castagnoli) != binary.LittleEndian.Uint32(b[4:]) {
		return d, nil, false
	}
	rest = b[recordHead+n:]
	d.seen = int64(binary.LittleEndian.Uint64(body))
	body = body[8:]
	for _, to := range []*string{&d.Family, &d.Type, &d.Help, &d.Unit} {
		n, k := binary.Uvarint(body)
		if k <= 0 || n > uint64(len(body)-k) {
			return d, nil, false
		}
		*to = string(body[k : k+int(n)])
		body = body[k+int(n):]
	}
	return d, rest, len(body) == 0
}
