// Package oslimit checks whether the process has enough disk space, file descriptors and memory
// maps to create more files.
package oslimit

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"sync"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// ErrDiskFull is returned when the free disk space is at or below the required reserve.
var ErrDiskFull = errors.New("disk is full")

// ErrLimits is returned when the process is close to its limit on file descriptors or memory maps.
var ErrLimits = errors.New("an operating system limit is nearly reached")

// Limits tracks this process's usage of file descriptors and memory maps, and their limits. The
// TSDB panics if it cannot open or map a new chunk file, so the limits are checked in advance.
type Limits struct {
	Fake func() Usage // replaces the measured usage in tests
	// FakeFree replaces the free disk space of a directory in tests, if its second result is true.
	FakeFree func(dir string) (int64, bool)

	mu          sync.Mutex
	last        Usage
	counted     time.Time // when file descriptors were last counted
	countedMaps time.Time
	// ampleDir had ampleBytes more than ampleReserve free at the time ampleAt.
	ampleDir     string
	ampleReserve int64
	ampleAt      time.Time
}

// Usage holds the current and maximum numbers of file descriptors and memory maps. A maximum of 0
// means unknown.
type Usage struct {
	Descriptors, MaxDescriptors int64
	Maps, MaxMaps               int64
}

const (
	// spareFiles is the number of file descriptors and memory maps reserved for network
	// connections, the control state and running TSDB operations. The reserve is at most a tenth of
	// the limit.
	spareFiles = 256
	// countEvery is how long the file descriptor count is cached, because every append checks it.
	countEvery = 10 * time.Millisecond
	// countManyEvery replaces countEvery while at least manyDescriptors are free, which the process
	// cannot use up in that time.
	countManyEvery  = 200 * time.Millisecond
	manyDescriptors = 10_000
	// countMapsEvery is how long the memory map count is cached. Counting is slow, because the
	// kernel formats one line per map.
	countMapsEvery = 5 * time.Second
)

// New returns a Limits for the current process.
func New() *Limits { return &Limits{} }

// Usage returns the process's current resource usage. Memory maps are counted only every few
// seconds, and adjusted by the calls to Add since then.
func (l *Limits) Usage() Usage {
	if l.Fake != nil {
		return l.Fake()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	every := countEvery
	if l.last.MaxDescriptors-l.last.Descriptors >= manyDescriptors {
		every = countManyEvery
	}
	if now.Sub(l.counted) >= every {
		l.last.Descriptors, l.last.MaxDescriptors = descriptors()
		l.counted = now
	}
	if now.Sub(l.countedMaps) >= countMapsEvery {
		l.last.Maps, l.last.MaxMaps = countMaps(), maxMaps()
		l.countedMaps = now
	}
	return l.last
}

// Add adjusts the cached counts for files that were opened and mapped, or closed if files is
// negative.
func (l *Limits) Add(files int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last.Descriptors += files
	l.last.Maps += files
}

// Check returns an error if no more files may be written to dir, because its free disk space is at
// or below the given reserve or the process is near its limits. A value that cannot be determined
// is assumed to be sufficient.
func (l *Limits) Check(dir string, reserve int64) error {
	if reserve > 0 && !l.hasSpace(dir, reserve) {
		return ErrDiskFull
	}
	return l.Usage().nearLimit()
}

// No disk writes ampleBytes within ampleTime, so appends need not ask the kernel again meanwhile.
const ampleBytes, ampleTime = 8 << 30, 250 * time.Millisecond

func (l *Limits) hasSpace(dir string, reserve int64) bool {
	l.mu.Lock()
	known := dir == l.ampleDir && reserve <= l.ampleReserve && time.Since(l.ampleAt) < ampleTime
	l.mu.Unlock()
	if known && l.FakeFree == nil {
		return true
	}
	free := l.FreeBytes(dir)
	if free-reserve > ampleBytes && free != math.MaxInt64 {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.ampleDir, l.ampleReserve, l.ampleAt = dir, reserve, time.Now()
	}
	return free > reserve
}

// DiskBytes returns the size of the filesystem of dir, or math.MaxInt64 if it cannot be determined.
func DiskBytes(dir string) int64 {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil || st.Blocks == 0 {
		return math.MaxInt64
	}
	return int64(min(st.Blocks*uint64(st.Bsize), math.MaxInt64))
}

// FreeBytes returns the free disk space in dir, or math.MaxInt64 if it cannot be determined.
func (l *Limits) FreeBytes(dir string) int64 {
	if l.FakeFree != nil {
		if free, ok := l.FakeFree(dir); ok {
			return free
		}
	}
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil {
		return math.MaxInt64
	}
	return int64(min(st.Bavail*uint64(st.Bsize), math.MaxInt64))
}

// nearLimit returns an error that names the limit that is nearly reached, or nil.
func (u Usage) nearLimit() error {
	if free(u.Descriptors, u.MaxDescriptors) <= 0 {
		return fmt.Errorf("%w: %d of %d file descriptors are in use: raise the limit (LimitNOFILE, ulimit -n)", ErrLimits, u.Descriptors, u.MaxDescriptors)
	}
	if free(u.Maps, u.MaxMaps) <= 0 {
		return fmt.Errorf("%w: %d of %d memory maps are in use: raise the limit (sysctl vm.max_map_count)", ErrLimits, u.Maps, u.MaxMaps)
	}
	return nil
}

// BlockFiles returns how many files of old blocks may be open, given the number that is open now.
// These files may use at most half of the file descriptor limit and half of the memory map limit, and
// their number may grow by at most half of what is still free under each limit.
func (l *Limits) BlockFiles(have int64) int64 {
	u := l.Usage()
	most := int64(1 << 40)
	if u.MaxDescriptors > 0 {
		most = min(most, u.MaxDescriptors/2, have+max(free(u.Descriptors, u.MaxDescriptors), 0)/2)
	}
	if u.MaxMaps > 0 {
		most = min(most, u.MaxMaps/2, have+max(free(u.Maps, u.MaxMaps), 0)/2)
	}
	return most
}

// free returns how many more file descriptors or memory maps may be used, excluding
// the reserve.
func free(used, most int64) int64 {
	if most <= 0 {
		return 1 << 40
	}
	return most - used - min(spareFiles, most/10)
}

// descriptors returns the number of open file descriptors and their limit.
func descriptors() (open, most int64) {
	var limit unix.Rlimit
	self, err := procfs.Self()
	if err != nil || unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return 0, 0
	}
	most = int64(min(limit.Cur, 1<<40))
	n, err := self.FileDescriptorsLen()
	if err != nil {
		return most, most // assume that counting failed because no descriptor was free
	}
	return int64(n), most
}

func maxMaps() int64 {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0
	}
	n, err := proc.SysctlInts("vm.max_map_count")
	if err != nil || len(n) != 1 {
		return 0
	}
	return int64(n[0])
}

// countMaps returns the number of the process's memory maps, by counting the lines of
// /proc/self/maps.
func countMaps() (n int64) {
	f, err := os.Open("/proc/self/maps")
	if err != nil {
		return 0
	}
	defer f.Close()
	buf := make([]byte, 64<<10)
	for {
		k, err := f.Read(buf)
		n += int64(bytes.Count(buf[:k], []byte{'\n'}))
		if err != nil {
			return n
		}
	}
}
