package tsdb

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// ErrGivenUp says that the TSDB could not write a chunk. The tenant is opened again from
// its logs.
var ErrGivenUp = errors.New("the tenant is being opened again after a failed write")

// msgChunkFileDeleted begins the TSDB's panic if its newest file of head chunks was deleted.
// TestDeletedHeadChunksDoNotStopTheProcess checks it against the TSDB.
const msgChunkFileDeleted = "expected newly cut file to have sequence"

// recoverWrite runs f, in which the TSDB may write chunks. If the system refuses a write,
// the TSDB (v0.316.0) panics, because it already counts the chunk as written. checkDisk
// detects most causes before, but a disk may fail in between.
//
// After such a panic the engine may hold its own locks for ever, and a chunk is missing in
// its file. So it is neither used nor closed any more, nobody waits for it, and the tenant is
// opened again from its logs, which have every sample. Other panics are bugs, and continue.
func (e *engine) recoverWrite(f func() error) (err error) {
	defer func() {
		p := recover()
		if p == nil {
			return
		}
		cause, ok := p.(error)
		var mistake runtime.Error
		var system syscall.Errno
		if !ok || errors.As(cause, &mistake) || !errors.As(cause, &system) && !strings.HasPrefix(cause.Error(), msgChunkFileDeleted) {
			panic(p)
		}
		e.giveUp(cause) // first: whoever wakes finds the tenant without this engine
		e.loss.declare(cause)
		err = e.loss.err()
	}()
	return f()
}

// loss is the end of an engine that was given up.
type loss struct {
	done  chan struct{} // closed then
	cause error         // set before
	once  sync.Once
}

// declare wakes everybody who waits for the engine.
func (l *loss) declare(cause error) {
	l.once.Do(func() {
		l.cause = cause
		close(l.done)
	})
}

// err is nil until the engine is given up.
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

// run runs f, in which the TSDB waits for its locks and readers. If the engine is given up
// meanwhile, run returns at once, and f may hang for ever.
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

// stoppedCounter is a seriesCounter that stops the cuts of an engine that was given up. The TSDB
// calls PostDeletion before it removes files of its head, which the tenant's next engine uses.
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

// giveUpPause is how long a tenant stays closed after its engine was given up. The memory
// of that engine is not freed before the process ends.
const giveUpPause = time.Minute

// giveUp takes an engine from the tenant.
func (t *tenant) giveUp(e *engine, cause error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.engine != e {
		return
	}
	t.engine, t.retryAt = nil, time.Now().Add(giveUpPause)
	t.setFailed(cause)
	t.announce()
	t.chunksLost = true
	e.counter.close() // its series are in the next head, too
	t.d.met.openFailures.Inc()
	t.d.cfg.Log.Error("tenant closed because its TSDB could not write; it is opened again from its logs", "tenant", t.key.Tenant, "after", giveUpPause, "err", cause)
}

// abandon ends everything that waits for the engine, because the process ends.
func (t *tenant) abandon() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.engine != nil {
		t.engine.loss.declare(errNotOpen)
	}
}

// removeLostChunks removes the files of an engine that was given up and has no successor. The next
// process takes them for complete if this one stops cleanly.
func (t *tenant) removeLostChunks() error {
	t.mu.Lock()
	lost := t.chunksLost
	t.mu.Unlock()
	if !lost {
		return nil
	}
	return durable.RemoveDir(filepath.Join(t.dir, chunksName))
}

// retryOpen opens a tenant that could not be opened, or whose engine was given up. Perhaps
// nobody uses it for long, and its logs have samples that are not in blocks.
func (t *tenant) retryOpen() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failed != nil && t.engine == nil && !t.opening && !t.draining && !t.gone {
		_ = t.start() // it is too early, or the DB is closing
	}
}

// RefusalReason says why this node refuses samples; "" if it takes them. all says that it refuses
// those of every tenant.
func (d *DB) RefusalReason() (why string, all bool) {
	if err := d.cfg.checkDisk(d.cfg.Dir, d.cfg.MinFree); err != nil {
		return fmt.Sprintf("refuses samples: %v", err), true
	}
	closed := d.ClosedTenants()
	if len(closed) == 0 {
		return "", false
	}
	return fmt.Sprintf("refuses samples of %d tenants that could not be opened, %s among them: %v", len(closed), closed[0].Tenant, closed[0].Cause), false
}
