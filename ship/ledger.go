package ship

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Ledger remembers which blocks of this data directory are safe: uploaded, read back, and
// noted here on the disk. Its file has a line for each block, with a checksum and JSON.
// Lines are appended, and the file is replaced when more than half of them are about
// removed blocks.
//
// A damaged line is dropped when the file is opened. Its block then counts as not safe: the
// next scan finds it in the bucket, verifies it and notes it again.
//
// A Ledger may be used by many goroutines.
type Ledger struct {
	path    string
	dropped int // lines that load could not read

	writing sync.Mutex // held by the one who writes the file; guards the next three
	file    *os.File
	lines   int
	broken  bool // the file may end with half a line, and is replaced before the next append

	// mu guards the fields below. They change only while writing is held, too, and a reader
	// never waits for the disk.
	mu      sync.Mutex
	entries map[blockKey]Entry
	newest  time.Time // upload

	doubted atomic.Bool   // see Doubted
	clears  atomic.Uint64 // calls of clear
}

// Entry is a safe block.
type Entry struct {
	Tenant      string    `json:"tenant"`
	Incarnation uint64    `json:"incarnation"`
	Block       ulid.ULID `json:"block"`
	// Uploaded is the upload time in its meta.json, UTC; zero for a block without samples
	// and for a Fetched block, which are not uploaded.
	Uploaded time.Time `json:"uploaded"`
	// Fetched is set if the bucket has the samples in the blocks from which they were fetched.
	Fetched bool `json:"fetched,omitempty"`
	// Verified is when its meta.json was read back.
	Verified time.Time `json:"verified"`
}

type blockKey struct {
	tenant      string
	incarnation uint64
	block       ulid.ULID
}

func (e Entry) key() blockKey { return blockKey{e.Tenant, e.Incarnation, e.Block} }

const ledgerFile = "uploads"

// compactLines is the number of lines below which the file is not worth replacing.
const compactLines = 1024

// OpenLedger opens the ledger in dir, and makes the directory if it is missing.
func OpenLedger(dir string) (*Ledger, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil { //nolint:gosec // the operator chooses the data directory
		return nil, fmt.Errorf("open ledger: %w", err)
	}
	l := &Ledger{path: filepath.Join(dir, ledgerFile), entries: map[blockKey]Entry{}}
	if err := l.load(); err != nil {
		return nil, fmt.Errorf("open ledger %s: %w", l.path, err)
	}
	return l, nil
}

// load reads the file. If it has a damaged line it is replaced, so that nothing is appended
// to half a line.
func (l *Ledger) load() error {
	data, err := os.ReadFile(l.path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	missing := err != nil
	for len(data) > 0 {
		line, rest, whole := bytes.Cut(data, []byte{'\n'})
		data = rest
		e, err := parseLine(line)
		if !whole || err != nil {
			l.dropped++
			continue
		}
		l.add(e)
		l.lines++
	}
	if missing || l.dropped > 0 {
		return l.rewrite()
	}
	return l.reopen()
}

func (l *Ledger) reopen() error {
	f, err := os.OpenFile(l.path, os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	if l.file != nil {
		_ = l.file.Close() // all of its lines are on the disk
	}
	l.file, l.broken = f, false
	return nil
}

// rewrite replaces the file by one line for each entry. After a crash there is the old
// file, which says the same.
func (l *Ledger) rewrite() error {
	err := durable.Replace(l.path, func(w io.Writer) error {
		b := bufio.NewWriter(w)
		for _, e := range l.entries {
			if _, err := b.Write(appendLine(nil, e)); err != nil {
				return err
			}
		}
		return b.Flush()
	})
	if err != nil {
		return err
	}
	l.lines = len(l.entries)
	return l.reopen()
}

// Safe reports whether a block was uploaded and verified, and may be deleted from this
// disk.
func (l *Ledger) Safe(tenant string, incarnation uint64, block ulid.ULID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, ok := l.entries[blockKey{tenant, incarnation, block}]
	return ok
}

// Doubted reports whether the bucket that has these blocks may be lost: the configured bucket was not
// recognized as that one, or not yet. No block may be given up then.
func (l *Ledger) Doubted() bool { return l.doubted.Load() }

// LastUpload is the time of the newest upload of this node's blocks, zero if none is known.
func (l *Ledger) LastUpload() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.newest
}

// add notes a block in memory.
func (l *Ledger) add(e Entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries[e.key()] = e
	if e.Uploaded.After(l.newest) {
		l.newest = e.Uploaded
	}
}

// Len is the number of safe blocks.
func (l *Ledger) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.entries)
}

// Record makes a block safe. When it returns nil the line is on the disk. After an error
// the block is not safe until the next scan has verified and recorded it.
func (l *Ledger) Record(e Entry) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.file == nil {
		return fmt.Errorf("record block %s: ledger is closed", e.Block)
	}
	if l.broken {
		if err := l.rewrite(); err != nil {
			return fmt.Errorf("record block %s: repair ledger: %w", e.Block, err)
		}
	}
	// A crash before the end of Sync leaves the line, half of it or nothing. Without the whole
	// line the block is verified again.
	_, err := l.file.Write(appendLine(nil, e))
	if err == nil {
		err = l.file.Sync()
	}
	if err != nil {
		l.broken = true
		return fmt.Errorf("record block %s: %w", e.Block, err)
	}
	l.lines++
	l.add(e)
	return nil
}

// Forget removes the entries for which gone returns true: their blocks are no longer on
// this disk.
func (l *Ledger) Forget(gone func(Entry) bool) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	l.mu.Lock()
	maps.DeleteFunc(l.entries, func(_ blockKey, e Entry) bool { return gone(e) })
	l.mu.Unlock()
	if l.file == nil || l.lines < compactLines || l.lines < 2*len(l.entries) {
		return nil // their lines stay in the file for now
	}
	if err := l.rewrite(); err != nil {
		return fmt.Errorf("rewrite ledger: %w", err)
	}
	return nil
}

// clear forgets all blocks, also on the disk, because the node now uses another bucket.
func (l *Ledger) clear() error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.file == nil {
		return errors.New("clear ledger: it is closed")
	}
	l.mu.Lock()
	clear(l.entries)
	l.newest = time.Time{}
	l.mu.Unlock()
	l.clears.Add(1)
	if err := l.rewrite(); err != nil {
		return fmt.Errorf("clear ledger: %w", err)
	}
	return nil
}

// Close closes the file. Safe still answers.
func (l *Ledger) Close() error {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.file == nil {
		return nil
	}
	err := l.file.Close()
	l.file = nil
	return err
}

func appendLine(dst []byte, e Entry) []byte {
	body, err := json.Marshal(e)
	if err != nil {
		panic(err) // plain strings, numbers and times of this century
	}
	dst = fmt.Appendf(dst, "%08x ", blockdir.Checksum(body))
	return append(append(dst, body...), '\n')
}

var errLine = errors.New("unreadable line")

func parseLine(line []byte) (Entry, error) {
	sum, body, ok := bytes.Cut(line, []byte{' '})
	if !ok || string(sum) != fmt.Sprintf("%08x", blockdir.Checksum(body)) {
		return Entry{}, errLine
	}
	var e Entry
	if err := json.Unmarshal(body, &e); err != nil {
		return Entry{}, errLine
	}
	return e, nil
}
