// Package powercut simulates the effect of a power cut on a node's WAL, WBL, head chunk files and journal.
// A node fsyncs all its other files before it relies on them.
package powercut

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
)

// A Disk records how much of each file on one machine is durable. The zero value is ready to use.
type Disk struct {
	mu      sync.Mutex
	boot    int
	process int // changes when a process is killed
	synced  map[string]prefix
	// journals has the content of the journal's files at Kill. The process removes them when it stops.
	journals map[string][]byte
}

// A prefix is the durable part of a file. Its last bytes distinguish the file from a later file with
// the same name. An inode number would not, because tests copy directories.
type prefix struct {
	size int64
	tail string
}

const tailBytes = 64 << 10 // more than the padding of a WAL page

// Start returns the BootID and Fsync settings for the next process on the machine.
func (d *Disk) Start() (bootID string, fsync func(path string) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.journals = nil
	process := d.process
	return fmt.Sprint("boot-", d.boot), func(path string) error {
		d.mu.Lock()
		defer d.mu.Unlock()
		if process != d.process {
			return nil
		}
		return d.record(path)
	}
}

// Kill ignores all further fsyncs of the current process. A test calls it before it copies the
// directory of a running node to simulate a crash.
func (d *Disk) Kill() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.process++
	d.journals = map[string][]byte{}
	for path := range d.synced {
		if !isJournal(path) {
			continue
		}
		if content, err := os.ReadFile(path); err == nil { // otherwise a checkpoint has removed the file
			d.journals[path] = content
		}
	}
}

func isJournal(path string) bool { return filepath.Base(filepath.Dir(path)) == "journal" }

// Cut truncates each unsynced file below dir independently, to a length between its durable length
// and its end, and changes the boot ID. No process may be using dir. If random is nil, Cut removes
// every unsynced byte.
func (d *Disk) Cut(dir string, random *rand.Rand) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.boot++
	for path, content := range d.journals {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			return err
		}
	}
	d.journals = nil
	return eachFile(dir, func(path string) error {
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		p, size := d.synced[path], int64(len(content))
		if p.size > size || !bytes.HasSuffix(content[:p.size], []byte(p.tail)) {
			p = prefix{}
		}
		keep := p.size
		if random != nil {
			written := max(keep, int64(len(bytes.TrimRight(content, "\x00")))) // head chunk files are preallocated
			keep = []int64{keep, keep + random.Int64N(written-keep+1), size}[random.IntN(3)]
		}
		err = os.Truncate(path, keep)
		if err == nil && isJournal(path) { // its size was durable before its bytes
			err = os.Truncate(path, size)
		}
		if err != nil {
			return err
		}
		return d.record(path)
	})
}

// SyncAll makes all files below dir durable, for example after a test has restored them from a copy.
func (d *Disk) SyncAll(dir string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return eachFile(dir, d.record)
}

func (d *Disk) record(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if isJournal(path) { // the next bytes overwrite the zeros at its end
		content, err := io.ReadAll(io.NewSectionReader(f, 0, size))
		if err != nil {
			return err
		}
		size = int64(len(bytes.TrimRight(content, "\x00")))
	}
	tail := make([]byte, min(size, tailBytes))
	if _, err := f.ReadAt(tail, size-int64(len(tail))); err != nil {
		return err
	}
	if d.synced == nil {
		d.synced = map[string]prefix{}
	}
	d.synced[path] = prefix{size, string(tail)}
	return nil
}

// eachFile visits the files below dir that may have unsynced data.
func eachFile(dir string, visit func(path string) error) error {
	return filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.IsDir() || !slices.Contains([]string{"wal", "wbl", "chunks_head", "journal"}, e.Name()) {
			return err
		}
		files, err := os.ReadDir(path)
		if e.Name() == "chunks_head" { // the TSDB fsyncs a chunk file before it starts the next
			files = files[max(len(files)-1, 0):]
		}
		for _, f := range files {
			if !f.IsDir() && (f.Name()[0] == '0' || e.Name() == "journal") {
				err = errors.Join(err, visit(filepath.Join(path, f.Name())))
			}
		}
		return cmp.Or(err, fs.SkipDir)
	})
}
