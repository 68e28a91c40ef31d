package fold

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/muster-metrics/muster/tsdb/pace"
)

// Helpers limits the goroutines that all folds of a node start beside their callers. Nil starts none.
type Helpers struct {
	// Idle returns how many helpers may run now. A helper that exceeds it stops after its task.
	Idle    func() int
	running atomic.Int64
}

// A Task does the work for the indexes in [from, to).
type Task func(ctx context.Context, from, to int) error

// start reports whether another helper may run, and counts it.
func (h *Helpers) start() bool {
	if h == nil {
		return false
	}
	if h.running.Add(1) <= int64(h.Idle()) {
		return true
	}
	h.running.Add(-1)
	return false
}

// Run splits n indexes into tasks of the given size, runs them in the caller's goroutine and in idle helpers, and returns
// the first error. The caller's goroutine calls newWorker once for each goroutine. All of them report progress.
func (h *Helpers) Run(ctx context.Context, n, size int, newWorker func() Task) error {
	if n == 0 {
		return nil
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	q := &taskQueue{n: n, size: size, fail: fail}
	var helpers sync.WaitGroup
	var running atomic.Int64
	own := newWorker()
	for more := true; more; {
		for q.left() > int(running.Load()+1)*size && ctx.Err() == nil && h.start() {
			worker := newWorker()
			running.Add(1)
			helpers.Go(func() {
				defer h.running.Add(-1)
				defer running.Add(-1)
				for more := true; more; {
					more = q.runNext(ctx, worker) && h.running.Load() <= int64(h.Idle())
				}
			})
		}
		more = q.runNext(ctx, own)
	}
	helpers.Wait()
	return context.Cause(ctx)
}

// A taskQueue hands out tasks.
type taskQueue struct {
	n, size int
	next    atomic.Int64
	fail    context.CancelCauseFunc
}

// left returns the number of indexes that no goroutine has taken.
func (q *taskQueue) left() int { return q.n - int(q.next.Load()) }

// runNext runs one task, and reports whether it has succeeded.
func (q *taskQueue) runNext(ctx context.Context, task Task) bool {
	from := int(q.next.Add(int64(q.size))) - q.size
	if from >= q.n || ctx.Err() != nil {
		return false
	}
	defer func() {
		if p := recover(); p != nil { // the engine would recover too
			q.fail(fmt.Errorf("fold series: %v", p))
		}
	}()
	err := task(ctx, from, min(from+q.size, q.n))
	if err != nil {
		q.fail(err)
	}
	pace.Progress(ctx)
	return err == nil
}
