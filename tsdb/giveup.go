package tsdb

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// ErrGivenUp is returned when the tenant's TSDB was abandoned because it could not write a chunk.
// The tenant is then reopened from its WAL.
var ErrGivenUp = errors.New("the tenant is being reopened after a failed write")

// recoverWrite runs f, in which the TSDB may write chunks, and converts a panic caused by a failed
// write into an error. The TSDB (v0.317.1) panics because it already counts the chunk as written.
// checkDisk detects most causes in advance, but a disk can fail after the check.
//
// After such a panic, the engine may hold its locks forever and its chunk file is incomplete. The
// engine is therefore abandoned without being closed, its waiters are released, and the tenant is
// reopened from the WAL and WBL, which have every sample. Other panics are bugs and are re-raised.
func (e *engine) recoverWrite(f func() error) (err error) {
	defer func() {
		p := recover()
		if p == nil {
			return
		}
		cause, ok := p.(error)
		var runtimeErr runtime.Error
		var errno syscall.Errno
		if !ok || errors.As(cause, &runtimeErr) || !errors.As(cause, &errno) {
			panic(p)
		}
		e.giveUp(cause) // detach the engine from the tenant before waking its waiters
		e.loss.declare(cause)
		err = e.loss.err()
	}()
	return f()
}

// loss notifies waiting goroutines that a TSDB instance was abandoned after a failed write.
type loss struct {
	done  chan struct{} // closed when the engine is abandoned
	cause error         // write error that caused the abandonment; set before the done channel is closed
	once  sync.Once
}

// declare marks the engine as abandoned and wakes all goroutines that wait for it.
func (l *loss) declare(cause error) {
	l.once.Do(func() {
		l.cause = cause
		close(l.done)
	})
}

// err returns nil until the engine is abandoned.
func (l *loss) err() error {
	if !isClosed(l.done) {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrGivenUp, l.cause)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// run runs f, in which the TSDB may wait for locks and readers. If the engine is abandoned in the
// meantime, run returns immediately and f may block forever.
func (e *engine) run(f func() error) error {
	if err := e.loss.err(); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- e.recoverWrite(f) }()
	select {
	case err := <-done:
		return err
	case <-e.loss.done:
		return e.loss.err()
	}
}

// stoppedCounter is a seriesCounter that permanently blocks the compactions of an abandoned engine.
// The TSDB calls PostDeletion before it removes head files, which now belong to the tenant's next
// engine.
type stoppedCounter struct {
	*seriesCounter
	lost <-chan struct{}
}

func (c stoppedCounter) PostDeletion(gone map[chunks.HeadSeriesRef]labels.Labels) {
	if isClosed(c.lost) {
		select {}
	}
	c.seriesCounter.PostDeletion(gone)
}

// giveUpPause is how long a tenant stays closed after its engine was abandoned. The memory of an
// abandoned engine is not freed until the process exits.
const giveUpPause = time.Minute

// giveUp detaches an abandoned engine from the tenant and schedules the reopening.
func (t *tenant) giveUp(e *engine, cause error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.engine != e {
		return
	}
	t.engine, t.retryAt = nil, time.Now().Add(giveUpPause)
	t.setFailed(cause)
	t.broadcast()
	t.chunksLost = true
	e.release() // subtract this head's series from the total, because the reopened head counts them again
	t.d.met.openFailures.Inc()
	t.d.cfg.Log.Error("TSDB write failed, closing tenant and reopening it from the WAL", "tenant", t.key.Tenant, "after", giveUpPause, "err", cause)
}

// abandon releases all goroutines that wait for the tenant's engine, because the process is
// exiting.
func (t *tenant) abandon() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.engine != nil {
		t.engine.loss.declare(errNotOpen)
	}
}

// removeLostChunks removes the head chunk files of an abandoned engine that was not reopened. After
// a clean shutdown, the next process would assume that these files are complete.
func (t *tenant) removeLostChunks() error {
	t.mu.Lock()
	lost := t.chunksLost
	t.mu.Unlock()
	if !lost {
		return nil
	}
	return durable.RemoveDir(filepath.Join(t.dir, chunksName))
}

// retryOpen reopens a tenant that failed to open or whose engine was abandoned. Otherwise an unused
// tenant could stay closed for a long time with uncompacted samples in its WAL.
func (t *tenant) retryOpen() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failed != nil && t.engine == nil && !t.opening && !t.draining && !t.gone {
		_ = t.start() // start fails only if it is too early to retry or the DB is closing
	}
}

// RefusalReason returns why this node refuses samples, or "" if it accepts them. The boolean result
// is true if the refusal affects every tenant.
func (d *DB) RefusalReason() (why string, all bool) {
	err := d.cfg.disk.refusal.Get(func() error { return d.cfg.checkDisk(d.cfg.Dir, d.cfg.MinFree) })
	if err != nil {
		return fmt.Sprintf("refuses samples: %v", err), true
	}
	closed := d.ClosedTenants()
	if len(closed) == 0 {
		return "", false
	}
	return fmt.Sprintf("refuses samples of %d tenants that could not be opened, including %s: %v", len(closed), closed[0].Tenant, closed[0].Cause), false
}
