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
	openRetry = time.Second     // between attempts to open a tenant that could not be
	readWait  = 5 * time.Second // how long a reader waits for a tenant being opened

	reopenSpace = 1 << 20 // bytes, for the last page of each log and new segments
)

// A tenant is the data of one key: a directory, an archive of old blocks, and an engine
// while its TSDB is open. The engine is opened at the first use, and closed when the tenant
// is idle or has ended, or the DB closes.
type tenant struct {
	d   *DB
	key Key
	dir string
	// deleted is Settings.Deleted.
	deleted atomic.Bool

	archive *archive
	disk    diskUse
	damage  damageChecks
	files   *inventory

	mu         sync.Mutex
	settings   Settings
	engine     *engine
	opening    bool
	opened     bool // by this process
	chunksLost bool // the last engine was given up, with chunks that are in no file
	reopening  bool // of a torn engine, under way
	draining   bool // no new users; closed when the last one leaves
	gone       bool
	idle       bool        // there is no engine, and all that the tenant has is in blocks
	lastBlocks []blockSpan // those of them that are not archived
	lastUse    time.Time   // when somebody last asked for the engine
	failed     error       // of the last attempt to open
	retryAt    time.Time
	changed    chan struct{} // closed, and replaced, whenever the above changes
}

func (d *DB) newTenant(s Settings) *tenant {
	dir := filepath.Join(d.cfg.Dir, s.Key.String())
	t := &tenant{d: d, key: s.Key, settings: s, dir: dir, changed: make(chan struct{})}
	t.archive = newArchive(dir, d.cfg.Blocks, t)
	t.files = newInventory(t)
	t.deleted.Store(s.Deleted)
	return t
}

// announce wakes those who wait for a change. The caller holds mu.
func (t *tenant) announce() {
	close(t.changed)
	t.changed = make(chan struct{})
}

// acquire gives the tenant's engine, which the caller has to release, and opens it if
// needed. Without create, a tenant without a directory has no engine (nil): a query must
// not create one.
func (t *tenant) acquire(ctx context.Context, create bool) (*engine, error) {
	t.mu.Lock()
	t.lastUse = t.d.cfg.Now()
	t.mu.Unlock()
	return t.enter(ctx, create)
}

// enter is acquire for work that does not keep the tenant from becoming idle.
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

// peek gives the engine if it is open, else nil. The caller has to release it.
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

// release ends the use of an engine. The tenant may have another one by now.
func (t *tenant) release(e *engine) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e.users--
	if e.users == 0 && t.draining {
		t.announce()
	}
}

// exists reports whether the tenant has a directory, or a manifest of a directory that has disappeared.
func (t *tenant) exists() bool { return exists(t.dir) || exists(t.files.path) }

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// start begins to open the engine. The caller holds mu.
func (t *tenant) start() error {
	if !t.d.open.Load() { // writes come before the node has opened its tenants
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

// openNow opens the engine, in its own goroutine.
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
		e.giveUp = func(cause error) { t.giveUp(e, cause) }
	}
	if err != nil {
		t.engine, t.retryAt = nil, time.Now().Add(openRetry)
		if !gone && !errors.Is(err, errNotOpen) {
			t.d.met.openFailures.Inc()
			t.d.cfg.Log.Error("tenant could not be opened", "tenant", t.key.Tenant, "incarnation", t.key.Incarnation, "err", err)
		}
	} else if s != t.settings {
		now := t.settings // they changed meanwhile
		e.settings.Store(&now)
	}
	t.announce()
}

// drain closes the engine after its last user, or gives up when ctx ends. Nobody else gets
// the engine meanwhile.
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
		t.announce()
		t.mu.Unlock()
	}()
	for t.engine != nil && t.engine.users > 0 {
		if err := t.wait(ctx); err != nil {
			return err
		}
	}
	e := t.engine
	if e == nil { // given up meanwhile
		return nil
	}
	t.mu.Unlock()
	err := e.close()
	t.mu.Lock()
	t.engine = nil
	return err
}

// wait releases mu until something changes.
func (t *tenant) wait(ctx context.Context) error {
	changed := t.changed
	t.mu.Unlock()
	defer t.mu.Lock()
	select {
	case <-changed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for the users of %s: %w", t.key, ctx.Err())
	}
}

// reopen replaces an engine whose log is torn, in the background. Queries use the old one
// until there is disk space to open the new one. If a read lingers, the old one is given up.
func (t *tenant) reopen(torn *engine) {
	// Not while the disk is full: the TSDB cannot close a log that it cannot flush, and the
	// log would stay open for ever.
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
			t.d.cfg.Log.Warn("torn engine not closed cleanly", "tenant", t.key.Tenant, "err", err)
			t.giveUp(torn, err)
			torn.loss.declare(err)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		t.reopening = false
		if t.engine == nil && t.failed == nil && !t.opening && !t.gone {
			t.retryAt = time.Time{}
			_ = t.start() // an error means that the DB is closing
		}
	})
}

// applySettings sets changed settings. It waits for no append and no cut.
func (t *tenant) applySettings(s Settings) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.settings = s
	t.deleted.Store(s.Deleted)
	if t.engine != nil {
		t.engine.settings.Store(&s)
	}
}
