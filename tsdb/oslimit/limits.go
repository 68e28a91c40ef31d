// Package oslimit says whether the system has room for more files: disk space, file descriptors
// and memory maps.
package oslimit

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// ErrDiskFull says that a disk has not more free space than has to stay free.
var ErrDiskFull = errors.New("disk is full")

// ErrLimits says that the process has nearly all file descriptors or memory maps that it
// may have.
var ErrLimits = errors.New("the system's limit is nearly reached")

// Limits knows how many file descriptors and memory maps this process has and may have. The
// TSDB ends the process if it gets none for a new chunk file, so the limits are checked
// before.
type Limits struct {
	Fake func() Usage // for tests

	mu          sync.Mutex
	last        Usage
	counted     time.Time // when descriptors were counted
	countedMaps time.Time
}

// Usage of limited resources. A maximum of 0 is unknown.
type Usage struct {
	Descriptors, MaxDescriptors int64
	Maps, MaxMaps               int64
}

const (
	// spareFiles is how many descriptors and maps stay free for the network, the control
	// state and running work of the TSDB; at most a tenth of the limit.
	spareFiles = 256
	// countEvery is how long the number of descriptors is valid: each append asks for it.
	countEvery = 10 * time.Millisecond
	// countMapsEvery is how often maps are counted, for which the system writes a line for each.
	countMapsEvery = 5 * time.Second
)

// New makes the limits of this process.
func New() *Limits { return &Limits{} }

// Usage is what the process uses now. Maps are counted every few seconds; those that Add was
// told of since are added.
func (l *Limits) Usage() Usage {
	if l.Fake != nil {
		return l.Fake()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if now.Sub(l.counted) >= countEvery {
		l.last.Descriptors, l.last.MaxDescriptors = descriptors()
		l.counted = now
	}
	if now.Sub(l.countedMaps) >= countMapsEvery {
		l.last.Maps, l.last.MaxMaps = countMaps(), maxMaps()
		l.countedMaps = now
	}
	return l.last
}

// Add adds files that are opened and mapped to the last count, or takes away those that are closed.
func (l *Limits) Add(files int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last.Descriptors += files
	l.last.Maps += files
}

// Check says why no further file may be written to dir: its disk has not more than reserve
// bytes free, or the process is near its limits. What the system does not tell counts as
// enough.
func (l *Limits) Check(dir string, reserve int64) error {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err == nil && reserve > 0 && st.Bavail*uint64(st.Bsize) <= uint64(reserve) {
		return ErrDiskFull
	}
	return l.Usage().nearLimit()
}

// nearLimit says which limit is nearly reached; nil: none.
func (u Usage) nearLimit() error {
	if free(u.Descriptors, u.MaxDescriptors) <= 0 {
		return fmt.Errorf("%w: %d of %d file descriptors are in use: raise it (LimitNOFILE, ulimit -n)", ErrLimits, u.Descriptors, u.MaxDescriptors)
	}
	if free(u.Maps, u.MaxMaps) <= 0 {
		return fmt.Errorf("%w: %d of %d memory maps are in use: raise it (sysctl vm.max_map_count)", ErrLimits, u.Maps, u.MaxMaps)
	}
	return nil
}

// BlockFiles is how many files of old blocks may be open if `have` are open now: half of
// what the system allows, and half of what is free.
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

// free is how many are left beside the spare ones.
func free(used, most int64) int64 {
	if most <= 0 {
		return 1 << 40
	}
	return most - used - min(spareFiles, most/10)
}

// descriptors counts open file descriptors.
func descriptors() (open, most int64) {
	var limit unix.Rlimit
	self, err := procfs.Self()
	if err != nil || unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return 0, 0
	}
	most = int64(min(limit.Cur, 1<<40))
	n, err := self.FileDescriptorsLen()
	if err != nil {
		return most, most // none is left to count them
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

// countMaps counts the process's memory maps: the system writes a line for each.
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
