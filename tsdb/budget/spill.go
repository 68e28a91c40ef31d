package budget

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/tsdb/memory"
)

// SpillConfig configures the temporary files in which reads keep bulk data instead of in the heap.
type SpillConfig struct {
	// Dir is the directory for the files. If it is empty, all data stays in the heap.
	Dir string
	// HasSpace reports whether the given number of bytes may be written to Dir.
	HasSpace func(bytes int64) bool
}

const (
	// segmentBytes is the step in which a spill file grows and is mapped.
	segmentBytes = 32 << 20
	// minSpill is the size in bytes below which data is not worth a system call.
	minSpill = 256
	// spillPattern names a spill file during the moment between its creation and its removal.
	spillPattern = "query-*.spill"
)

// SpillTo enables spill files, and removes any that a crash has left. Call it before the first read.
func (m *Memory) SpillTo(cfg SpillConfig) {
	m.spill = cfg
	entries, _ := os.ReadDir(cfg.Dir) // ignore errors: the files that a crash leaves are empty
	for _, e := range entries {
		if left, _ := filepath.Match(spillPattern, e.Name()); left {
			_ = os.Remove(filepath.Join(cfg.Dir, e.Name()))
		}
	}
}

// Spilled returns the number of bytes in all spill files.
func (m *Memory) Spilled() int64 { return m.spilled.Load() }

// ShouldSpill reports whether n bytes that the read keeps until its end belong in its spill file.
// If not, it counts them as kept in the heap, and the caller charges them. A read keeps
// memory.QueryChunks in the heap, so that most reads never create the file.
func (a *Account) ShouldSpill(n int) bool {
	if a != nil && a.parent != nil {
		return a.parent.ShouldSpill(n)
	}
	if a == nil || a.memory.unlimited() || a.memory.spill.Dir == "" {
		return false
	}
	s := &a.spill
	s.mu.Lock()
	defer s.mu.Unlock()
	if n >= minSpill && !s.failed && s.inHeap+int64(n) > a.memory.parts(memory.QueryChunks) {
		return true
	}
	s.inHeap += int64(n)
	return false
}

// Spill copies data to the read's spill file. The copy is read-only, needs no charge, and is valid
// until the account is closed. Spill returns nil if the disk has no space or fails, or if the file
// has reached memory.SpillFile; the caller then keeps the data in the heap.
func (a *Account) Spill(data []byte) []byte {
	if a.parent != nil {
		return a.parent.Spill(data)
	}
	s := &a.spill
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.failed && s.file == nil && !a.memory.mayStartSpill(a) {
		s.failed = true
		s.contended.Store(true)
	}
	if !s.failed && len(data) > len(s.free) {
		err := s.grow(a.memory, len(data))
		s.failed = err != nil
		s.contended.Store(errors.Is(err, errNoSpillSpace) && a.memory.spillSize.Load() > s.size)
	}
	if !s.failed {
		_, err := s.file.WriteAt(data, s.size-int64(len(s.free)))
		s.failed = err != nil
	}
	if s.failed {
		return nil
	}
	s.written += int64(len(data))
	a.memory.spilled.Add(int64(len(data)))
	kept := s.free[:len(data):len(data)]
	s.free = s.free[len(data):]
	return kept
}

// spillFile is an unlinked file, so a crash leaves no data behind. It is written with system calls
// and read through memory maps, because a write to a map on a full disk would crash the process.
type spillFile struct {
	mu            sync.Mutex
	inHeap        int64 // bytes that ShouldSpill has left in the heap
	failed        bool  // whether the file accepts no more data
	file          *os.File
	size, written int64
	contended     atomic.Bool // whether the disk had no space while other reads had spill files
	segments      [][]byte
	free          []byte // unwritten end of the last segment
}

var (
	errNoSpillSpace = errors.New("no disk space for the spill file")
	errSpillLimit   = errors.New("the spill file has reached its size limit")
)

// grow adds a segment of at least n bytes, and creates the file if necessary.
func (s *spillFile) grow(m *Memory, n int) (err error) {
	if s.size >= m.parts(memory.SpillFile) {
		return errSpillLimit
	}
	n = (n + segmentBytes - 1) / segmentBytes * segmentBytes
	unwritten := m.spillSize.Add(int64(n)) - m.spilled.Load() // the files are sparse, so the disk does not show all that reads may write
	defer func() {
		if err != nil {
			m.spillSize.Add(-int64(n))
		}
	}()
	if !m.spill.HasSpace(unwritten) {
		return errNoSpillSpace
	}
	if s.file == nil {
		file, err := os.CreateTemp(m.spill.Dir, spillPattern)
		if err != nil {
			return err
		}
		s.file = file
		if err := os.Remove(file.Name()); err != nil {
			return err
		}
	}
	if err := s.file.Truncate(s.size + int64(n)); err != nil {
		return err
	}
	segment, err := unix.Mmap(int(s.file.Fd()), s.size, n, unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	s.segments, s.free, s.size = append(s.segments, segment), segment, s.size+int64(n)
	return nil
}

// close unmaps the file and frees its disk space.
func (s *spillFile) close(m *Memory) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, segment := range s.segments {
		_ = unix.Munmap(segment) // unmapping a mapped segment cannot fail
	}
	if s.file != nil {
		_ = s.file.Close() // the file is temporary, so a close error loses no data
		m.spillSize.Add(-s.size)
		m.spilled.Add(-s.written)
	}
	s.failed, s.file, s.segments, s.free = true, nil, nil, nil
}

// reset lets a closed file be created again.
func (s *spillFile) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = false
	s.inHeap, s.size, s.written = 0, 0, 0
	s.contended.Store(false)
}
