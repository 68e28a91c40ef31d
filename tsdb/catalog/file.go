package catalog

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

// A catalogFile is the log of a catalog: a line of text, then a record for each description
// that was new or was repeated after hours. The last record of a description counts.
// Numbers are little-endian.
//
//	┌──────────┬─────────┬────────┬──────────────────────────────────────────┐
//	│ length 4 │ crc32c  │ seen 8 │ family, type, help, unit: each with its  │
//	│ of what  │ of what │ ms     │ length before it, a varint               │
//	│ is right │ is right│        │                                          │
//	│ of crc   │ 4       │        │                                          │
//	└──────────┴─────────┴────────┴──────────────────────────────────────────┘
//
// The process may end at any byte. The log ends at the first incomplete record, or the first
// with a wrong checksum, and the next write replaces the file. The file is also replaced when
// most of its records are outdated.
type catalogFile struct {
	path string
	size int // 0: the file is missing, damaged or lacks records, and has to be replaced
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

const (
	catalogName     = "metadata.log"
	catalogHeader   = "muster metadata 1\n"
	recordHead      = 8
	maxRecord       = 1 << 20
	smallCatalog    = 64 << 10 // a log below this size is not replaced because of outdated records
	maxCatalogRatio = 3        // size of the log / size of its valid content
	maxCatalogLog   = maxCatalogRatio*maxCatalogBytes + maxRecord
)

func catalogFileIn(dir string) catalogFile { return catalogFile{path: filepath.Join(dir, catalogName)} }

// read calls take for each record, in order. whole is false if the log has a damaged end.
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

// tooLarge says whether the log with `more` bytes would be far larger than its valid
// content.
func (f *catalogFile) tooLarge(more, content int) bool {
	return f.size == 0 || f.size+more > max(smallCatalog, maxCatalogRatio*content)
}

// append writes records at the end.
func (f *catalogFile) append(records []byte) error {
	size := f.size + len(records)
	f.size = 0 // after an error half a record may be there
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

// rewrite replaces the log. After a crash there is the old one or the new one.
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

// appendDescription encodes a record.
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

// decodeDescription decodes the first record, and returns what follows it.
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
