package admit

import (
	"runtime"
	"sync"

	"github.com/muster-metrics/muster/tsdb/memory"
)

// heapMeter measures the memory that the Go runtime cannot release: live objects, stacks and its own data structures.
//
// Go counts all objects that are allocated during a collection as live. Beside queries, and especially on a busy CPU,
// most of them are garbage, and can amount to a fifth of the budget. The meter omits them from a collection that it
// forces, because it knows when that collection starts.
type heapMeter struct {
	mu         sync.Mutex
	collection uint64 // number of the last forced collection
	live       int64  // bytes that were live when that collection started
}

// heapReading holds the runtime's statistics. Sizes are in bytes.
type heapReading struct {
	collections      uint64
	allocated, freed int64 // since the start of the process
	live, overhead   int64
}

// inUse implements Config.MemoryInUse.
func (m *heapMeter) inUse(collect bool) int64 {
	if collect {
		return m.collect()
	}
	now := readHeap()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.live > 0 && now.collections == m.collection {
		return m.live + now.overhead
	}
	return now.live + now.overhead
}

// collect runs a garbage collection, and returns the memory in use at its start.
func (m *heapMeter) collect() int64 {
	before := readHeap()
	runtime.GC()
	after := readHeap()
	if after.collections > before.collections+1 { // one of Go's own was running, but now none has got far
		before = after
		runtime.GC()
		after = readHeap()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.collection = after.collections
	m.live = liveAtStart(before, after)
	return m.live + after.overhead
}

// liveAtStart returns the bytes that were live at the start of the last collection between two readings. The result is
// exact if that was the only one, because all freed objects were then allocated before it. Otherwise Go is collecting
// without a pause, and each collection has seen about the same allocations.
func liveAtStart(before, after heapReading) int64 {
	collections := int64(after.collections - before.collections)
	if collections > 1 {
		return max(after.live-(after.allocated-before.allocated)/collections, 0)
	}
	return min(before.allocated-after.freed, after.live)
}

func readHeap() heapReading {
	s := memory.Read()
	return heapReading{collections: s.Collections, allocated: s.Allocated, freed: s.Freed, live: s.Live, overhead: s.Overhead}
}
