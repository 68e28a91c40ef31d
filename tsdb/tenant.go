package tsdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
)

const (
	openRetry = time.Second     // delay before retrying to open a tenant
	readWait  = 5 * time.Second // how long a reader waits for a tenant to open

	reopenSpace = 1 << 20 // disk space in bytes needed to reopen a TSDB: to flush the WAL and WBL and start new segments
)

// A tenant holds the data of one Key: a directory, an archive of old blocks, and an engine while
// its TSDB is open. The engine is opened on first use, and closed when the tenant is idle or
// deleted, or when the DB closes.
type tenant struct {
	d   *DB
	key Key
	dir string
	// deleted mirrors Settings.Deleted for lock-free reads.
	deleted atomic.Bool
	// syncFailed is true from a failed fsync until the TSDB is reopened.
	syncFailed atomic.Bool

	archive *archive
	disk    diskUse
	damage  damageChecks
	files   *inventory
	evicted evictedSeries
	erasure tenantErasure
	merges  tenantMerges

	mu         sync.Mutex
	settings   Settings
	engine     *engine
	opening    bool
	opened     bool // whether this process has opened the tenant before
	chunksLost bool // whether the last engine was abandoned with unwritten head chunks
	reopening  bool // whether the engine is being replaced after a failed WAL write
	draining   bool // whether the TSDB is closing: it accepts no new users and closes after the last one
	gone       bool
	idle       bool        // whether the TSDB is closed with all samples in blocks
	lastBlocks []blockSpan // unarchived blocks of an idle tenant
	lastUse    time.Time   // time at which the tenant was last used, for the idle timeout
	failed     error       // error of the last attempt to open the engine
	retryAt    time.Time
	changed    chan struct{} // closed and replaced whenever the fields above change
}

func (d *DB) newTenant(s Settings) *tenant {
	dir := filepath.Join(d.cfg.Dir, s.Key.String())
	t := &tenant{d: d, key: s.Key, settings: s, dir: dir, changed: make(chan struct{})}
	t.archive = newArchive(dir, d.cfg.Blocks, t)
	t.files = newInventory(t)
	t.merges.turn = make(chan struct{}, 1)
	t.deleted.Store(s.Deleted)
	return t
}

// broadcast wakes the goroutines that wait for a change of the tenant's state. The caller holds mu.
func (t *tenant) broadcast() {
	close(t.changed)
	t.changed = make(chan struct{})
}

// acquire returns the tenant's engine, opening it if needed. The caller must release it. If create
// is false and the tenant has no directory, acquire returns nil, because a query must not create a
// directory.
func (t *tenant) acquire(ctx context.Context, create bool) (*engine, error) {
	t.mu.Lock()
	t.lastUse = t.d.cfg.Now()
	t.mu.Unlock()
	return t.enter(ctx, create)
}

// enter returns the tenant's TSDB, opening it if needed. Unlike acquire, it does not
// reset the tenant's idle timer.
func (t *tenant) enter(ctx context.Context, create bool) (*engine, error) {
	for {
		t.mu.Lock()
		if t.gone {
			t.mu.Unlock()
			return nil, ErrUnknownTenant
		}
		if t.engine != nil && !t.draining {
			t.engine.users++
			e := t.engine
			t.mu.Unlock()
			return e, nil
		}
		if !t.opening && !t.draining {
			if !create && !t.exists() {
				t.mu.Unlock()
				return nil, nil
			}
			if err := t.start(); err != nil {
				t.mu.Unlock()
				return nil, err
			}
		}
		changed := t.changed
		t.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for %s: %w", t.key, errors.Join(ErrNotReady, ctx.Err()))
		}
	}
}

// peek returns the engine if it is open, and nil otherwise. The caller must release a non-nil
// engine.
func (t *tenant) peek() *engine {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.engine == nil || t.draining {
		return nil
	}
	t.engine.users++
	return t.engine
}

// ifOpen calls f with the engine if it is open.
func (t *tenant) ifOpen(f func(*engine)) {
	if e := t.peek(); e != nil {
		defer t.release(e)
		f(e)
	}
}

// release ends the caller's use of an engine, which may no longer be the tenant's current engine.
func (t *tenant) release(e *engine) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e.users--
	if e.users == 0 && t.draining {
		t.broadcast()
	}
}

// exists reports whether the tenant has a directory, or a manifest of a directory that has disappeared.
func (t *tenant) exists() bool { return exists(t.dir) || exists(t.files.path) }

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// start opens the engine in the background. The caller holds mu.
func (t *tenant) start() error {
	if !t.d.open.Load() { // writes can arrive before the node has opened the DB
		return errNotOpen
	}
	if t.failed != nil && time.Now().Before(t.retryAt) {
		return fmt.Errorf("%w: %w", ErrNotReady, t.failed)
	}
	if !t.d.spawn(t.openNow) {
		return fmt.Errorf("closed: %w", ErrNotReady)
	}
	t.opening = true
	return nil
}

func (t *tenant) isIdle() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.idle
}

// openNow opens the engine. It runs in its own goroutine.
func (t *tenant) openNow() {
	t.d.openSlots <- struct{}{}
	defer func() { <-t.d.openSlots }()
	t.mu.Lock()
	s, gone, closed := t.settings, t.gone, !t.chunksLost && (t.opened || t.d.state.clean.Load())
	t.mu.Unlock()
	var e *engine
	err := ErrUnknownTenant
	if !gone {
		if err = t.probeBlocks(); err == nil {
			e, err = t.open(s, closed)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.opening, t.engine = false, e
	t.setFailed(err)
	if err == nil {
		t.opened, t.chunksLost, t.idle, t.lastBlocks = true, false, false, nil
		e.owner.Store(t)
		e.growth.limits = t.d.cfg.Throttle.Open(t.key.Tenant, governedHead{e})
		e.giveUp = func(cause error) { t.giveUp(e, cause) }
	}
	if err != nil {
		t.engine, t.retryAt = nil, time.Now().Add(openRetry)
		if !gone && !errors.Is(err, errNotOpen) {
			t.d.met.openFailures.Inc()
			t.d.cfg.Log.Error("tenant could not be opened", "tenant", t.key.Tenant, "incarnation", t.key.Incarnation, "err", err)
		}
	} else if s != t.settings {
		now := t.settings // the settings changed while the engine was opening
		e.settings.Store(&now)
	}
	t.broadcast()
}

// drain waits for the engine's last user and then closes the engine. It returns an error if ctx
// ends first. No new user can acquire the engine in the meantime.
func (t *tenant) drain(ctx context.Context) error {
	t.mu.Lock()
	for t.opening || t.draining {
		if err := t.wait(ctx); err != nil {
			t.mu.Unlock()
			return err
		}
	}
	if t.engine == nil {
		t.mu.Unlock()
		return nil
	}
	t.draining = true
	defer func() {
		t.draining = false
		t.broadcast()
		t.mu.Unlock()
	}()
	for t.engine != nil && t.engine.users > 0 {
		if err := t.wait(ctx); err != nil {
			return err
		}
	}
	e := t.engine
	if e == nil { // the TSDB was abandoned after a failed write while this call waited for its users
		return nil
	}
	t.mu.Unlock()
	err := e.close()
	t.mu.Lock()
	t.engine = nil
	return err
}

// wait unlocks mu, waits for a change of the tenant's state, and locks mu again.
func (t *tenant) wait(ctx context.Context) error {
	changed := t.changed
	t.mu.Unlock()
	defer t.mu.Lock()
	select {
	case <-changed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for reads and writes of %s: %w", t.key, ctx.Err())
	}
}

// reopen replaces an engine in the background after a failed WAL write. Queries keep using the old
// engine until there is enough disk space to open a new engine. If a query does not finish in time,
// the old engine is abandoned.
func (t *tenant) reopen(torn *engine) {
	// Do not reopen while the disk is full: the TSDB cannot close a WAL that it cannot flush, and
	// the WAL would stay open forever.
	if t.d.cfg.probeDisk(t.dir, max(t.d.cfg.MinFree, reopenSpace)) != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.engine != torn || t.reopening || t.opening || t.draining || t.gone || time.Now().Before(t.retryAt) {
		return
	}
	t.reopening = t.d.spawn(func() {
		ctx, cancel := context.WithTimeout(t.d.ctx, t.d.cfg.maxReadWait)
		defer cancel()
		if err := t.drain(ctx); err != nil {
			t.d.cfg.Log.Warn("failed to close TSDB cleanly after a WAL write error", "tenant", t.key.Tenant, "err", err)
			t.giveUp(torn, err)
			torn.loss.declare(err)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		t.reopening = false
		if t.engine == nil && t.failed == nil && !t.opening && !t.gone {
			t.retryAt = time.Time{}
			_ = t.start() // an error only means that the DB is closing
		}
	})
}

// applySettings applies changed settings without waiting for appends or compactions.
func (t *tenant) applySettings(s Settings) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settings = s
	t.deleted.Store(s.Deleted)
	if t.engine != nil {
		t.engine.settings.Store(&s)
	}
}
