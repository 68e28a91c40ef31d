package raftdir

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// Record stores a revision durably in a file. The file has two copies that are written alternately,
// so the previous copy stays valid if a power failure tears a write:
//
//	offset 0:    revision (8 bytes, little endian), xxhash64 of these bytes (8 bytes)
//	offset 4096: second copy, in the same format
//
// The file is allocated at full size when it is created, so it can be written on a full disk.
type Record struct {
	file *os.File
	last uint64
	next int // which of the file's two copies of the revision the next write replaces
}

const (
	// RecordCopyDistance is the offset between the two copies in a record file, which puts each on
	// its own page.
	RecordCopyDistance = 4096
	recordBytes        = 16
)

// OpenRecord opens the file, or creates it with revision 0.
func OpenRecord(path string) (*Record, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the revision record: %w", err)
	}
	r := &Record{file: f}
	if err := r.load(); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return r, nil
}

func (r *Record) load() error {
	if err := r.fill(); err != nil {
		return err
	}
	var b [recordBytes]byte
	for i := range 2 {
		if _, err := r.file.ReadAt(b[:], int64(i)*RecordCopyDistance); err != nil {
			return err
		}
		rev := binary.LittleEndian.Uint64(b[:8])
		if binary.LittleEndian.Uint64(b[8:]) == xxhash.Sum64(b[:8]) && rev > r.last {
			r.last, r.next = rev, 1-i
		}
	}
	return nil
}

// fill extends the file to its full size if it is new or a crash interrupted its creation.
func (r *Record) fill() error {
	st, err := r.file.Stat()
	if err != nil || st.Size() >= 2*RecordCopyDistance {
		return err
	}
	if _, err := r.file.WriteAt(make([]byte, 2*RecordCopyDistance-st.Size()), st.Size()); err != nil {
		return err
	}
	if err := r.file.Sync(); err != nil {
		return err
	}
	return durable.Sync(filepath.Dir(r.file.Name()))
}

// Revision returns the last revision written.
func (r *Record) Revision() uint64 { return r.last }

// Write durably stores rev. It does nothing unless rev is higher than the stored revision.
func (r *Record) Write(rev uint64) error {
	if rev <= r.last {
		return nil
	}
	var b [recordBytes]byte
	binary.LittleEndian.PutUint64(b[:8], rev)
	binary.LittleEndian.PutUint64(b[8:], xxhash.Sum64(b[:8]))
	if _, err := r.file.WriteAt(b[:], int64(r.next)*RecordCopyDistance); err != nil {
		return fmt.Errorf("record revision %d: %w", rev, err)
	}
	if err := r.file.Sync(); err != nil {
		return fmt.Errorf("record revision %d: %w", rev, err)
	}
	r.last, r.next = rev, 1-r.next
	return nil
}

// Close closes the file.
func (r *Record) Close() error { return r.file.Close() }
