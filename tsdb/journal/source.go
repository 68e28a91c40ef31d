package journal

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/prometheus/prometheus/tsdb/wlog"
)

const (
	// pageBytes is the size of a log's pages. The TSDB fills the last page before it starts another segment.
	pageBytes = 32 << 10
	readBytes = 64 << 10 // the least room for one read
)

// Logs is the part of an open TSDB that a Source uses.
type Logs interface {
	// Names returns the directories of the logs. The list only grows, before a new log gets its first record.
	Names() []string
	// Fsync makes all segments of the logs and their directory entries durable.
	Fsync(ctx context.Context) error
}

// A Source is the journal's progress in the logs of one TSDB, from its opening to its closing.
type Source struct {
	dir, name string
	logs      Logs
	durable   atomic.Pointer[positions] // nil before the first fsync
	closed    atomic.Bool
	synced    atomic.Bool
}

// positions has one entry per log. All earlier bytes of the log are fsynced, or are in the journal.
type positions []position

type position struct {
	name       string // of the segment, relative to the directory of all sources
	path, next string // of the segment and its successor
	offset     int64
}

// NewSource returns the source for a directory, which must have been released since its last opening.
func NewSource(dir string, logs Logs) *Source {
	return &Source{dir: dir, name: filepath.Base(dir), logs: logs}
}

// Close ends the copying of the logs.
func (s *Source) Close() { s.closed.Store(true) }

// MarkSynced records that the logs are final and fsynced, so that no checkpoint writes their records back.
func (s *Source) MarkSynced() { s.synced.Store(true) }

// fsync makes the logs durable without the journal, which then continues from their ends.
func (s *Source) fsync(ctx context.Context) error {
	ends := s.findEnds()
	if err := s.logs.Fsync(ctx); err != nil {
		return err
	}
	s.durable.Store(ends)
	return nil
}

// findEnds returns the ends of the logs, or nil if a log cannot be listed.
func (s *Source) findEnds() *positions {
	var ends positions
	for _, log := range s.logs.Names() {
		dir := filepath.Join(s.dir, log)
		_, last, err := wlog.Segments(dir)
		if err != nil {
			return nil
		}
		path := wlog.SegmentName(dir, last)
		info, err := os.Stat(path)
		if err != nil {
			return nil
		}
		name := filepath.Join(s.name, log, info.Name())
		ends = append(ends, position{name: name, path: path, next: wlog.SegmentName(dir, last+1), offset: info.Size()})
	}
	return &ends
}

// appendNew appends a record for each log that has grown, and returns the new ends of the logs. The ends are nil if
// the logs need an fsync instead, or if the batch would exceed limit.
func (s *Source) appendNew(batch []byte, limit int) ([]byte, *positions) {
	from := s.durable.Load()
	if from == nil || s.closed.Load() || len(*from) != len(s.logs.Names()) {
		return nil, nil
	}
	ends := slices.Clone(*from)
	for i := range ends {
		var ok bool
		if batch, ok = ends[i].appendNew(batch, limit); !ok {
			return nil, nil
		}
	}
	return batch, &ends
}

// appendNew appends a record with the bytes after the position, if there are any, and advances the position. The
// TSDB may be writing meanwhile, so the bytes may end within a record of the log that nobody waits for yet.
func (p *position) appendNew(batch []byte, limit int) (_ []byte, ok bool) {
	start := len(batch)
	batch = appendRecordHeader(batch, p.name, p.offset)
	data, anchor := len(batch), anchorLength(p.offset)
	batch, ok = appendFile(batch, p.path, p.offset-int64(anchor), limit)
	gained := len(batch) - data - anchor
	if !ok || gained < 0 || gained > 0 && anchor == 0 {
		return nil, false
	}
	p.offset += int64(gained)
	if p.offset%pageBytes == 0 {
		if _, err := os.Stat(p.next); !errors.Is(err, fs.ErrNotExist) {
			return nil, false
		}
	}
	if gained == 0 {
		return batch[:start], true
	}
	setDataLength(batch[start:], anchor+gained)
	return batch, true
}

// appendFile appends a file's bytes from an offset on, unless the result would exceed limit. Package os would need
// several more system calls.
func appendFile(b []byte, path string, offset int64, limit int) (_ []byte, ok bool) {
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, false
	}
	defer syscall.Close(fd)
	for {
		b = slices.Grow(b, readBytes)
		n, err := syscall.Pread(fd, b[len(b):cap(b)], offset)
		if err != nil || len(b)+n > limit {
			return nil, false
		}
		if n == 0 {
			return b, true
		}
		b = b[:len(b)+n]
		offset += int64(n)
	}
}
