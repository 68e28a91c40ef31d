package ingest

import (
	"maps"
	"sync"
	"time"
)

const (
	// recordWait is the longest time that a response waits for records. A healthy quorum takes milliseconds.
	recordWait = 250 * time.Millisecond
	// recordRetry is the interval between attempts for a tenant whose records are not being stored.
	recordRetry = 30 * time.Second

	maxRecordBytes      = 32 << 20 // memory of all running writes; enough for a request with the most tenants
	maxRecordWriteBytes = 1 << 20  // encoded records of one write, so that one tenant leaves room for the others
	recordOverheadBytes = 64       // approximate memory of a record besides its frame
	recordWriteBytes    = 16 << 10 // approximate memory of a write besides its records; limits the goroutines to 2,048
)

// recordWrites runs the writes of splitmeta.Written records in the background. If a tenant's write has not succeeded
// within recordWait, the tenant is paused until a write succeeds, apart from one attempt per recordRetry.
type recordWrites struct {
	running sync.WaitGroup

	mu       sync.Mutex
	isClosed bool
	bytes    int                  // memory of the running writes
	pauses   map[string]time.Time // start of the pause of each tenant with a running or failed write
}

func (w *recordWrites) isPaused(tenant string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return isInPause(w.pauses[tenant], time.Now())
}

func isInPause(start, now time.Time) bool {
	return !now.Before(start) && now.Before(start.Add(recordRetry))
}

// start runs write, which reports its success, unless the tenant is paused or memory is short. It returns a channel
// that is closed when write ends, or nil if the caller must not wait: write does not run, or follows a failed write.
func (w *recordWrites) start(tenant string, bytes int, write func() bool) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	bytes += recordWriteBytes
	pause, isPending := w.pauses[tenant]
	if w.isClosed || w.bytes+bytes > maxRecordBytes || isInPause(pause, now) {
		return nil
	}
	w.bytes += bytes
	done := make(chan struct{})
	w.running.Go(func() {
		defer close(done)
		isStored := write()
		w.finish(tenant, bytes, isStored)
	})
	if w.pauses == nil {
		w.pauses = map[string]time.Time{}
	}
	if !isPending {
		w.pauses[tenant] = now.Add(recordWait)
	} else if now.After(pause) {
		w.pauses[tenant] = now
		return nil
	}
	return done
}

func (w *recordWrites) finish(tenant string, bytes int, isStored bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.bytes -= bytes
	if isStored {
		delete(w.pauses, tenant)
	}
}

// sweep forgets the tenants without a recent attempt.
func (w *recordWrites) sweep() {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.pauses, func(_ string, pause time.Time) bool { return time.Since(pause) > metadataCacheTime })
}

// close refuses further writes and waits for the running writes, which the caller must have cancelled.
func (w *recordWrites) close() {
	w.mu.Lock()
	w.isClosed = true
	w.mu.Unlock()
	w.running.Wait()
}
