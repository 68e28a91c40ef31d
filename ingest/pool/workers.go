package pool

import (
	"sync"
	"sync/atomic"
)

// maxIdleWorkers limits the goroutines that a Workers keeps without work.
const maxIdleWorkers = 2

// Workers runs functions concurrently, and reuses their goroutines. An append to the TSDB needs a
// stack of 64 KiB, and a new goroutine's stack would be copied several times to reach that size.
type Workers struct {
	jobs    chan func()
	idle    atomic.Int32
	running sync.WaitGroup
	stop    func()
}

// NewWorkers returns a Workers, which the caller must close.
func NewWorkers() *Workers {
	jobs := make(chan func())
	return &Workers{jobs: jobs, stop: sync.OnceFunc(func() { close(jobs) })}
}

// Go runs f in an idle goroutine, or in a new goroutine if none is idle. It does not block, and must
// not be called during or after Close.
func (w *Workers) Go(f func()) {
	select {
	case w.jobs <- f:
	default:
		w.running.Add(1)
		go w.work(f)
	}
}

func (w *Workers) work(f func()) {
	defer w.running.Done()
	for ; f != nil; f = w.next() {
		f()
	}
}

// next waits for another function. It returns nil if the goroutine should end instead.
func (w *Workers) next() func() {
	defer w.idle.Add(-1)
	if w.idle.Add(1) > maxIdleWorkers {
		return nil
	}
	return <-w.jobs
}

// Close waits until all functions have returned and all goroutines have ended.
func (w *Workers) Close() {
	w.stop()
	w.running.Wait()
}
