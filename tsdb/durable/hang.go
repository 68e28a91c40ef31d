package durable

import (
	"slices"
	"sync"
	"time"
)

// Pending tracks unfinished disk operations, to detect a disk that hangs. The zero value is ready to use.
type Pending struct {
	mu      sync.Mutex
	started []*time.Time // oldest first
}

// Begin records the start of an operation, and returns the function that records its end.
func (p *Pending) Begin() (end func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.started = append(p.started, &now)
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.started = slices.DeleteFunc(p.started, func(t *time.Time) bool { return t == &now })
	}
}

// Age returns the age of the oldest unfinished operation, or 0.
func (p *Pending) Age() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.started) == 0 {
		return 0
	}
	return time.Since(*p.started[0])
}

// readingTimeout limits the wait for a measurement of a disk.
const readingTimeout = 250 * time.Millisecond

// Reading holds the latest measurement of a disk, for callers that must not block while the disk hangs. The zero
// value is ready to use.
type Reading[T any] struct {
	mu       sync.Mutex
	value    T
	done     chan struct{} // nil unless a measurement is running
	deadline time.Time
}

// Get returns a new measurement, or the previous one if the disk does not respond in time. At most one measurement
// runs at a time.
func (r *Reading[T]) Get(measure func() T) T {
	r.mu.Lock()
	if r.done == nil {
		r.done = make(chan struct{})
		r.deadline = time.Now().Add(readingTimeout)
		go r.run(measure)
	}
	done := r.done
	timeout := time.NewTimer(time.Until(r.deadline))
	defer timeout.Stop()
	r.mu.Unlock()
	select {
	case <-done:
	case <-timeout.C:
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.value
}

func (r *Reading[T]) run(measure func() T) {
	value := measure()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.value = value
	close(r.done)
	r.done = nil
}
