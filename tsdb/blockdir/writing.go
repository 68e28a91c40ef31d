package blockdir

import (
	"sync"

	"github.com/muster-metrics/muster/tsdb/memory"
)

const (
	// bufferBytes is the memory of Prometheus' writers of chunks and of the index, whatever the block's size.
	bufferBytes = 36 << 20
	// seriesBytes covers the sorted series and the postings of a head compaction, and the garbage that it allocates
	// during a collection.
	seriesBytes = 128
)

// writing is global, like the heap.
var writing writingMemory

// writingMemory estimates the bytes that the writers of blocks use.
type writingMemory struct {
	mu          sync.Mutex
	current     int64
	collections uint64
	peak        int64 // since the last garbage collection
	collected   int64 // the peak before that collection
}

// add changes the current estimate, and returns the most that the last garbage collection may have found.
func (m *writingMemory) add(bytes int64, collections uint64) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	for range min(max(collections, m.collections)-m.collections, 2) {
		m.collected, m.peak = m.peak, m.current
	}
	m.collections = max(m.collections, collections)
	m.current += bytes
	m.peak = max(m.peak, m.current)
	return m.collected
}

// StartWriting records that a block of the given number of head series is being written, until end is called. end may
// be called repeatedly.
func StartWriting(headSeries uint64) (end func()) {
	bytes := bufferBytes + seriesBytes*int64(headSeries)
	writing.add(bytes, memory.Collections())
	return sync.OnceFunc(func() { writing.add(-bytes, memory.Collections()) })
}

// WritingBytes estimates the part of the live heap, as of the last garbage collection, that belongs to the writers of
// blocks.
func WritingBytes() int64 { return writing.add(0, memory.Collections()) }
