// Package logging keeps a node's log from stopping or flooding anything. A Queue writes lines in
// the background and drops them when the reader stalls; a Throttle limits how often the same
// message is logged.
package logging

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// maxQueuedBytes bounds the lines that wait for the reader.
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

// NewQueue starts the goroutine that writes to w. Close ends it.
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
		// One write for each line keeps lines whole in a pipe that other processes share.
		for line := range bytes.Lines(lines) {
			if _, err := q.to.Write(line); err != nil {
				q.dropped.Add(1)
			}
		}
	}
}

// Dropped returns the number of lines that were lost because the reader was too slow or gone.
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
