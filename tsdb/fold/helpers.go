package fold

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
)

// Helpers limits the goroutines that all folds of a node start beside their callers.
type Helpers struct {
	// Idle returns how many helpers may run now. A helper that exceeds it stops after its task.
	Idle    func() int
	running atomic.Int64
}

// A worker runs the tasks of one goroutine.
type worker interface {
	// prepare runs concurrently with other workers.
	prepare(ctx context.Context, task int) error
	// commit completes the prepared task, after all earlier tasks.
	commit() error
}

// A taskQueue hands out tasks, and orders their commits.
type taskQueue struct {
	mu          sync.Mutex
	next, tasks int
	last        chan struct{} // closed when the last task that was handed out has ended
	fail        context.CancelCauseFunc
}

// runInOrder runs tasks in the caller's goroutine and in idle helpers, and returns the first error.
func (h *Helpers) runInOrder(ctx context.Context, tasks int, newWorker func() worker) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	q := &taskQueue{tasks: tasks, last: make(chan struct{}), fail: fail}
	close(q.last)
	var helpers sync.WaitGroup
	for range tasks - 1 {
		if h.running.Add(1) > int64(h.Idle()) {
			h.running.Add(-1)
			break
		}
		helpers.Go(func() {
			defer h.running.Add(-1)
			q.work(ctx, newWorker(), func() bool { return h.running.Load() <= int64(h.Idle()) })
		})
	}
	q.work(ctx, newWorker(), func() bool { return true })
	helpers.Wait()
	return context.Cause(ctx)
}

// work runs tasks while some are left and mayContinue returns true.
func (q *taskQueue) work(ctx context.Context, w worker, mayContinue func() bool) {
	for more := true; more; {
		more = ctx.Err() == nil && mayContinue() && q.runNext(ctx, w)
	}
}

// runNext runs one task, and reports false if none is left.
func (q *taskQueue) runNext(ctx context.Context, w worker) bool {
	done := make(chan struct{})
	defer close(done)
	q.mu.Lock()
	task, earlier := q.next, q.last
	q.next++
	q.last = done
	q.mu.Unlock()
	if task >= q.tasks {
		return false
	}
	defer func() {
		if p := recover(); p != nil { // the engine would recover too
			q.fail(fmt.Errorf("fold series: %v", p))
		}
	}()
	err := w.prepare(ctx, task)
	if err == nil {
		<-earlier
		err = ctx.Err()
	}
	if err == nil {
		err = w.commit()
	}
	if err != nil {
		q.fail(err)
	}
	return true
}
