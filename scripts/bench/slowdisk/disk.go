// Package slowdisk runs a program as if its disk were a slow network disk.
//
// A seccomp filter holds each fsync and fdatasync of the program until the emulated disk has completed it, and the
// kernel then runs the call. The program needs no change and no privileges, but Linux 5.5 or later.
package slowdisk

import "time"

// A Disk starts syncs in the order of their arrival.
type Disk struct {
	// Latency is the time from the start of a sync to its end.
	Latency time.Duration
	// PerSecond limits the rate at which syncs start.
	PerSecond int

	free time.Time // when the next sync may start
}

// complete queues a sync that arrives now, and returns the time of its end.
func (d *Disk) complete(now time.Time) time.Time {
	start := now
	if d.free.After(now) {
		start = d.free
	}
	d.free = start.Add(time.Second / time.Duration(d.PerSecond))
	return start.Add(d.Latency)
}
