package tsdb

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/muster-metrics/muster/tsdb/pace"
)

var (
	// ErrUnknownTenant says that the DB has no such tenant, or another incarnation of it.
	ErrUnknownTenant = errors.New("unknown tenant")
	// ErrNotReady says that the tenant is being opened or cannot be, or that the DB is
	// closing.
	ErrNotReady = errors.New("tenant not ready")
)

// DB holds the samples of all tenants of this node. New sets it up, Open replays the logs,
// Run cuts and syncs until its context ends, and Close undoes Open.
type DB struct {
	cfg Config
	met *metrics

	mu      sync.RWMutex
	tenants map[string]*tenant // the current incarnation, by id
	leaving map[Key]*tenant    // no longer served, and not yet closed or removed
	open    atomic.Bool        // the tenants may be opened
	closed  bool

	failed sync.Map // why tenants are closed, by *tenant, so that a heartbeat need not visit all

	unshippedExpiry atomic.Int64 // see UnshippedExpiry

	state      *storeState
	openSlots  chan struct{} // one for each tenant that is being opened
	checkSlots chan struct{} // one for each tenant whose files are being checked at the start
	ownCache   bool          // nobody else uses cfg.Blocks

	workMu  sync.Mutex
	closing bool // no new work begins; guarded by workMu
	work    sync.WaitGroup
	ctx     context.Context // of the work; ends with Close
	stop    context.CancelFunc
}

const openConcurrency = 2 // tenants that are opened at once

// New makes a DB that knows no tenants yet.
func New(cfg Config) *DB {
	own := cfg.Blocks == nil
	cfg = cfg.withDefaults()
	cfg.series, cfg.late, cfg.blockTurn = new(atomic.Int64), new(atomic.Int64), make(chan struct{}, 1)
	d := &DB{
		cfg:        cfg,
		tenants:    map[string]*tenant{},
		leaving:    map[Key]*tenant{},
		openSlots:  make(chan struct{}, openConcurrency),
		checkSlots: make(chan struct{}, startCheckConcurrency),
		state:      newStoreState(cfg),
		ownCache:   own,
	}
	d.met = newMetrics(cfg.Reg, d)
	d.ctx, d.stop = context.WithCancel(context.Background())
	return d
}

// find gives the tenant of a key for reads and writes of samples.
func (d *DB) find(key Key) (*tenant, error) {
	t, err := d.findAny(key)
	if err == nil && t.deleted.Load() {
		return nil, ErrUnknownTenant
	}
	return t, err
}

// findAny is find for work on the data itself: it also gives deleted tenants that may be
// restored.
func (d *DB) findAny(key Key) (*tenant, error) {
	d.mu.RLock()
	t, closed := d.tenants[key.Tenant], d.closed
	d.mu.RUnlock()
	switch {
	case closed:
		return nil, fmt.Errorf("closed: %w", ErrNotReady)
	case t == nil || t.key != key:
		return nil, ErrUnknownTenant
	}
	return t, nil
}

// all gives the tenants, ordered by key.
func (d *DB) all() []*tenant {
	d.mu.RLock()
	ts := slices.Collect(maps.Values(d.tenants))
	d.mu.RUnlock()
	slices.SortFunc(ts, func(a, b *tenant) int { return a.key.Compare(b.key) })
	return ts
}

// ifOpen calls f with the engine of a key, if that is served and open.
func (d *DB) ifOpen(key Key, f func(*engine)) {
	if t, err := d.findAny(key); err == nil {
		t.ifOpen(f)
	}
}

// eachOpen calls f with each open engine, with pauses.
func (d *DB) eachOpen(f func(*engine)) {
	var throttle pace.Throttle
	for _, t := range d.all() {
		throttle.Wait()
		t.ifOpen(f)
	}
}

// Keys lists all tenants, ordered, with deleted ones that may be restored.
func (d *DB) Keys() []Key {
	ts := d.all()
	keys := make([]Key, len(ts))
	for i, t := range ts {
		keys[i] = t.key
	}
	return keys
}

// Append appends a share and sets the outcome of each sample in out, in the order of the
// share; len(out) is their number. Writes of one tenant happen one after the other. After an
// error the samples marked Failed are not held; the others are as out says.
//
// A repeated share (repeat) may be held already. One that another replica holds (replicated)
// may exceed the tenant's quota. opening identifies this opening of the tenant's TSDB, and
// created is the number of series that are new in the head.
//
// ctx limits how long the share waits for other writes, and its late samples for a cut.
func (d *DB) Append(ctx context.Context, key Key, share Share, repeat, replicated bool, out []Outcome) (opening uint64, created int, err error) {
	var late lateSamples
	err = d.appendWith(ctx, key, func(ctx context.Context, e *engine) (err error) {
		late, err = e.appendShare(ctx, share, repeat, replicated, out)
		opening, created = e.opening, e.newSeries
		return err
	})
	if errors.Is(err, errNotBegun) || errors.Is(err, ErrGivenUp) {
		setAll(out, Failed)
	}
	for err == nil && late.cut != nil {
		waiting := late
		if err = waiting.await(ctx); err == nil {
			err = d.appendWith(ctx, key, func(ctx context.Context, e *engine) (err error) {
				late, err = e.appendRefused(ctx, waiting.samples, repeat, out)
				return err
			})
		}
		if err != nil {
			failAll(waiting.samples, out)
		}
	}
	d.met.count(out)
	if err != nil {
		err = fmt.Errorf("append to %s: %w", key, err)
	}
	return opening, created, err
}

// errNotBegun says that nothing was appended.
var errNotBegun = errors.New("nothing appended")

// appendWith calls f as the only writer of a tenant.
func (d *DB) appendWith(ctx context.Context, key Key, f func(context.Context, *engine) error) error {
	t, e, err := d.lockEngine(ctx, key)
	if err != nil {
		return fmt.Errorf("%w: %w", errNotBegun, err)
	}
	defer t.unlockEngine(e)
	e.zeroSamples = 0
	// A share is always finished: the caller has to know the outcome of each sample.
	err = e.recoverWrite(func() error { return f(context.WithoutCancel(ctx), e) })
	if e.zeroSamples > 0 {
		d.met.zeroSamples.Add(float64(e.zeroSamples))
	}
	return err
}

// lockEngine opens a key's engine for one writer, who has to call unlockEngine. ctx limits
// only the wait for other writers.
func (d *DB) lockEngine(ctx context.Context, key Key) (*tenant, *engine, error) {
	t, err := d.find(key)
	if err != nil {
		return nil, nil, err
	}
	e, err := t.acquire(ctx, true)
	if err != nil {
		return nil, nil, err
	}
	select {
	case e.writing <- struct{}{}:
	default:
		select {
		case e.writing <- struct{}{}:
		case <-e.loss.done:
			t.release(e)
			return nil, nil, e.loss.err()
		case <-ctx.Done():
			t.release(e)
			return nil, nil, fmt.Errorf("wait for the tenant's other writes: %w", ctx.Err())
		}
	}
	if err := t.checkEngine(e); err != nil {
		t.unlockEngine(e)
		return nil, nil, err
	}
	return t, e, nil
}

// checkEngine says why an engine cannot take samples now. The caller holds writing.
func (t *tenant) checkEngine(e *engine) error {
	if err := e.loss.err(); err != nil {
		return err
	}
	if err := e.cfg.checkDisk(e.dir, e.cfg.MinFree); err != nil {
		return err
	}
	if e.torn {
		t.reopen(e)
		return fmt.Errorf("log is being reopened after a failed write: %w", ErrNotReady)
	}
	return e.exemplars.applyLimit(e)
}

// unlockEngine undoes lockEngine.
func (t *tenant) unlockEngine(e *engine) {
	<-e.writing
	t.release(e)
}
