// Package logging prevents a node's logging from blocking the node or flooding the log. A Queue
// writes lines in the background and drops them if the output stalls; a Throttle rate-limits
// repeated messages.
package logging

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// maxQueuedBytes limits the total size of log lines waiting to be written.
const maxQueuedBytes = 1 << 20

// Queue is a writer of log lines that never blocks and never fails.
type Queue struct {
	to      io.Writer
	dropped atomic.Uint64
	wake    chan struct{}
	done    chan struct{}

	mu      sync.Mutex
	waiting []byte
	closed  bool
}

// NewQueue returns a Queue and starts the goroutine that writes to w. Close stops the goroutine.
func NewQueue(w io.Writer) *Queue {
	q := &Queue{to: w, wake: make(chan struct{}, 1), done: make(chan struct{})}
	go q.run()
	return q
}

// Write queues one line, or drops it if the queue is full.
func (q *Queue) Write(line []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed || len(q.waiting)+len(line) > maxQueuedBytes {
		q.dropped.Add(1)
		return len(line), nil
	}
	q.waiting = append(q.waiting, line...)
	select {
	case q.wake <- struct{}{}:
	default:
	}
	return len(line), nil
}

func (q *Queue) run() {
	defer close(q.done)
	for range q.wake {
		q.mu.Lock()
		lines := q.waiting
		q.waiting = nil
		q.mu.Unlock()
		// Write each line separately, so that lines are not interleaved in a pipe shared with other
		// processes.
		for line := range bytes.Lines(lines) {
			if _, err := q.to.Write(line); err != nil {
				q.dropped.Add(1)
			}
		}
	}
}

// Dropped returns the number of lines that were lost because the output was too slow or had been
// closed.
func (q *Queue) Dropped() uint64 { return q.dropped.Load() }

// Close waits until the queued lines are written, and reports whether that happened within the timeout.
func (q *Queue) Close(timeout time.Duration) bool {
	q.mu.Lock()
	if !q.closed {
		q.closed = true
		close(q.wake)
	}
	q.mu.Unlock()
	select {
	case <-q.done:
		return true
	case <-time.After(timeout):
		return false
	}
}
