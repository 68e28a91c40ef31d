package blockdir

import (
	"sync"
	"sync/atomic"
)

const (
	// bufferBytes is the memory of Prometheus' writers of chunks and of the index, whatever the block's size.
	bufferBytes = 36 << 20
	// seriesBytes covers the sorted series and the postings of a head compaction, and the garbage that it allocates
	// during a collection.
	seriesBytes = 128
)

// writingBytes is global, like the heap.
var writingBytes atomic.Int64

// StartWriting records that a block of the given number of head series is being written, until end is called. end may
// be called repeatedly.
func StartWriting(headSeries uint64) (end func()) {
	bytes := bufferBytes + seriesBytes*int64(headSeries)
	writingBytes.Add(bytes)
	return sync.OnceFunc(func() { writingBytes.Add(-bytes) })
}

// WritingBytes estimates the memory that this process will free when the blocks that it is writing are complete.
func WritingBytes() int64 { return writingBytes.Load() }
