package budget

import (
	"runtime"
	"time"

	"github.com/muster-metrics/muster/tsdb/memory"
)

const (
	// usageInterval is the minimum interval between reads of the Go runtime's memory statistics.
	usageInterval = 10 * time.Millisecond
	// measureInterval is the minimum interval between measurements of the baseline. A measurement
	// stays valid until the next may start.
	measureInterval = 2 * time.Second
)

// Usage returns the number of garbage collections of this process, and how many bytes
// it used after the last one.
type Usage func() (collections uint64, bytes int64)

// baseline tracks the memory that the process uses apart from reads.
//
// Its estimate follows the garbage collections that happen anyway, and can be too high, because the
// PromQL engine keeps the points of finished queries in pools. The estimate therefore only delays
// reads. A read is refused only after a measurement, which collects the garbage first.
type baseline struct {
	usage   Usage
	collect func()

	bytes       int64 // the estimate
	usageRead   time.Time
	collections uint64

	measured                    int64 // result of the last measurement, in bytes
	validUntil, nextMeasurement time.Time
}

func newBaseline(usage Usage) baseline {
	if usage != nil {
		return baseline{usage: usage, collect: func() {}}
	}
	return baseline{usage: processUsage, collect: func() {
		runtime.GC()
		runtime.GC() // a sync.Pool keeps its objects for one collection
	}}
}

// update returns the estimate, given the bytes that reads have reserved. Reads reserve memory before
// they allocate it, so a collection shows only a range for the baseline. The estimate moves no
// further than into that range.
func (b *baseline) update(charged int64) int64 {
	if now := time.Now(); now.Sub(b.usageRead) >= usageInterval {
		b.usageRead = now
		if n, used := b.usage(); n != b.collections {
			b.collections, b.bytes = n, min(max(b.bytes, used-charged), used)
		}
	}
	return b.bytes
}

// setMeasured records the baseline after a call to collect that took the given time. The pause
// until the next measurement limits their cost on a large heap. A large read that is still running may
// not have allocated its part of the charged bytes, so the estimate stays higher by that part.
func (b *baseline) setMeasured(charged, running int64, took time.Duration) {
	var used int64
	b.collections, used = b.usage()
	b.measured = max(used-charged, 0)
	b.bytes, b.nextMeasurement = min(b.measured+running, used), time.Now().Add(max(measureInterval, 4*took))
	b.validUntil = b.nextMeasurement
}

// lastMeasured returns the last measurement, and whether it is still valid.
func (b *baseline) lastMeasured() (int64, bool) { return b.measured, time.Now().Before(b.validUntil) }

// peaks tracks the most bytes that reads have reserved between garbage collections.
type peaks struct {
	collections                 uint64
	earlier, collected, current int64 // before the second last collection, before the last, and since then
}

// asOf returns the peak that the given collection may have found. A read counts for two collections after its end,
// because the PromQL engine keeps its points in a sync.Pool. The next peak starts at the bytes that are reserved now.
func (p *peaks) asOf(collections uint64, reserved int64) int64 {
	if collections != p.collections {
		*p = peaks{collections: collections, earlier: p.collected, collected: p.current, current: reserved}
	}
	return max(p.earlier, p.collected)
}

// processUsage implements Usage for this process.
func processUsage() (collections uint64, bytes int64) {
	s := memory.Read()
	return s.Collections, s.InUse()
}
