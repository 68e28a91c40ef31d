package fleet

import (
	"fmt"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// ticks converts USER_HZ units to a duration. USER_HZ is 100 on every Linux that Go supports.
func ticks(n uint) time.Duration { return time.Duration(n) * time.Second / 100 }

// Usage is the CPU time and resident memory of a process.
type Usage struct {
	User, System time.Duration
	RSS          int64 // resident set size in bytes
}

// CPU returns the sum of user and system time.
func (u Usage) CPU() time.Duration { return u.User + u.System }

// UsageOf returns the CPU time that a process has used so far, and its resident memory.
func UsageOf(pid int) (Usage, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return Usage{}, err
	}
	s, err := p.Stat()
	return Usage{ticks(s.UTime), ticks(s.STime), int64(s.ResidentMemory())}, err
}

// CPUTime returns the CPU time that the nodes have used so far. Unlike UsageOf, which counts in units
// of 10 ms, it is exact. It needs Linux, and fails if a node is not running.
func (f *Fleet) CPUTime() (sum time.Duration, _ error) {
	for _, n := range f.Nodes {
		pid := n.PID()
		if pid == 0 {
			return 0, fmt.Errorf("%s has exited: %s", n.Name, n.lastLog())
		}
		var used unix.Timespec
		if err := unix.ClockGettime(int32(^pid<<3|2), &used); err != nil { // the clock ID that clock_getcpuclockid(3) returns
			return 0, fmt.Errorf("read the CPU clock of %s: %w", n.Name, err)
		}
		sum += time.Duration(used.Nano())
	}
	return sum, nil
}

// Machine returns the busy and the total CPU time since boot, summed over all CPUs.
func Machine() (busy, all time.Duration, err error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, 0, err
	}
	stat, err := proc.Stat()
	t := stat.CPUTotal // guest time is already included in user and nice
	work, idle := t.User+t.Nice+t.System+t.IRQ+t.SoftIRQ+t.Steal, t.Idle+t.Iowait
	return time.Duration(work * float64(time.Second)), time.Duration((work + idle) * float64(time.Second)), err
}

// OwnMemoryOf returns the anonymous resident memory of a process. It excludes file-backed pages,
// which the kernel can reclaim.
func OwnMemoryOf(pid int) (int64, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return 0, err
	}
	s, err := p.NewStatus()
	return int64(s.RssAnon), err
}

// isStopped reports whether all threads of a process are stopped by a signal.
func isStopped(pid int) bool {
	threads, _ := procfs.AllThreads(pid)
	for _, thread := range threads {
		if s, err := thread.Stat(); err == nil && s.State != "T" {
			return false
		}
	}
	return true
}
