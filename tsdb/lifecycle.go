package tsdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
	"github.com/muster-metrics/muster/tsdb/torn"
)

const (
	removingPrefix = ".removing-"     // name prefix of a tenant directory that is being removed
	maxRepairs     = 2                // one repair of the WAL and one of the WBL
	closeTimeout   = 30 * time.Second // how long Close waits for readers
	salvagePause   = 10               // pause after a failed salvage, as a multiple of the time for which it blocked queries
)

// Open replays the WALs of the tenants passed to SetTenants. If the last shutdown was unclean, it
// first records the time ranges in which samples may have been lost. Tenants that are added later
// are opened when they are added. Directories of unknown tenants are left untouched.
func (d *DB) Open(ctx context.Context) error {
	if err := durable.MakeDir(d.cfg.Dir); err != nil {
		return fmt.Errorf("open tsdb: %w", err)
	}
	if _, err := finishRemovals(d.cfg.Dir, removingPrefix+"*"); err != nil {
		return fmt.Errorf("open tsdb: %w", err)
	}
	if err := d.replayJournal(); err != nil {
		return fmt.Errorf("open tsdb: %w", err)
	}
	keys, err := d.OnDisk()
	if err != nil {
		return fmt.Errorf("open tsdb: %w", err)
	}
	// Exclude tenants whose directory is missing from the crash check below. Their manifests show which
	// time range was lost, whereas the crash check would mark their entire history as lost if run.json is
	// missing too.
	keys = slices.DeleteFunc(keys, func(k Key) bool { return !exists(d.Path(k)) })
	if err := d.state.open(keys, d.cfg.Now()); err != nil {
		return fmt.Errorf("open tsdb: %w", err)
	}
	d.mu.Lock()
	if d.closed {
		d.mu.Unlock()
		return fmt.Errorf("open tsdb: closed: %w", ErrNotReady)
	}
	d.replacing.Lock() // nothing else takes it before the DB is open
	d.open.Store(true)
	d.mu.Unlock()
	d.finishMerges(ctx)
	d.replacing.Unlock()
	defer d.updateUnshippedExpiry()
	return d.replay(ctx)
}

// replay opens every tenant that has a directory. A tenant that fails to open is logged and retried
// later, and does not affect other tenants.
func (d *DB) replay(ctx context.Context) error {
	var wait sync.WaitGroup
	defer wait.Wait()
	for _, t := range d.all() {
		if ctx.Err() != nil {
			return fmt.Errorf("open tsdb: %w", ctx.Err())
		}
		if !t.exists() {
			continue
		}
		wait.Go(func() { t.replay(ctx) })
	}
	return nil
}

// replay opens a tenant so that the samples in its WAL can be queried and are compacted on
// schedule. It closes the tenant again if the WAL has no samples.
func (t *tenant) replay(ctx context.Context) {
	t.checkRestored(ctx)
	if t.files.checkAtStart() && t.readIdleNote() {
		return
	}
	e, err := t.enter(ctx, false)
	if err != nil || e == nil {
		return // the error is already logged, and opening is retried later
	}
	t.release(e)
	if err := t.closeIdle(t.expired()); err != nil {
		t.d.cfg.Log.Warn("failed to close idle tenant", "tenant", t.key.Tenant, "err", err)
	}
}

// finishRemovals deletes the entries of dir that match pattern, which are left over from removals
// interrupted by a crash, and returns the remaining entries.
func finishRemovals(dir, pattern string) (others []fs.DirEntry, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("list interrupted removals: %w", err)
	}
	for _, entry := range entries {
		if left, _ := filepath.Match(pattern, entry.Name()); !left {
			others = append(others, entry)
		} else if err := os.RemoveAll(filepath.Join(dir, entry.Name())); err != nil {
			return nil, fmt.Errorf("finish interrupted removal: %w", err)
		}
	}
	return others, nil
}

// OnDisk returns the keys of all tenants that have a directory or a manifest, whether or not they
// are served.
func (d *DB) OnDisk() ([]Key, error) {
	entries, err := os.ReadDir(d.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list tenants: %w", err)
	}
	var keys []Key
	for _, entry := range entries {
		if k, ok := ParseKey(entry.Name()); ok && entry.IsDir() {
			keys = append(keys, k)
		}
	}
	entries, err = os.ReadDir(d.cfg.ManifestDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list manifests: %w", err)
	}
	for _, entry := range entries {
		if k, ok := ParseKey(strings.TrimSuffix(entry.Name(), manifestSuffix)); ok {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, Key.Compare)
	return slices.Compact(keys), nil
}

func (d *DB) isOpen() bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.open.Load() && !d.closed
}

// errNotOpen is returned for writes that arrive before the DB is opened or after it is closed.
var errNotOpen = fmt.Errorf("not open: %w", ErrNotReady)

// open opens the tenant's TSDB. If files are missing or the WAL or WBL had to be repaired, it
// records the time range with missing samples before any query can run.
func (t *tenant) open(s Settings, closed bool) (e *engine, err error) {
	d := t.d
	if !d.isOpen() {
		return nil, errNotOpen
	}
	// A WAL repair rewrites a segment, and loses samples if it fails partway.
	if err := d.cfg.probeDisk(d.cfg.Dir, d.cfg.MinFree/2); err != nil {
		if errors.Is(err, oslimit.ErrDiskFull) && t.exists() {
			err = errors.Join(err, d.cfg.archiveClosed(t.key, t.dir, t.archive)) // only archived blocks can be dropped
		}
		return nil, fmt.Errorf("%w: %w", ErrNotReady, err)
	}
	if err := t.leaveJournal(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotReady, err)
	}
	began := time.Now()
	defer func() { t.files.afterOpen(e) }()
	lostLogs, err := t.files.beforeOpen()
	if err != nil {
		return nil, err
	}
	if t.syncFailed.Load() { // the first record may have failed, or a repair from the old head may have removed it
		if err := t.declareUnsynced(); err != nil {
			return nil, err
		}
	}
	var trimmed bool
	if torn.Incomplete.IsSet(t.dir) {
		if trimmed, err = torn.Trim(t.dir); err != nil {
			return nil, err
		}
	}
	// Have the chunk files rebuilt as after a crash, unless the salvage below needs their samples.
	if closed && !lostLogs && mayReviveLateSamples(t.dir) {
		closed = false
	}
	if e, err = t.openRepaired(s, closed); err != nil {
		return nil, err
	}
	if t.files.logsUnchecked() {
		err := e.recoverWrite(func() error { return e.restoreSkipped(d.ctx) })
		if errors.Is(err, ErrGivenUp) {
			return nil, err
		} else if err != nil {
			return nil, errors.Join(err, e.close())
		}
	}
	if lostLogs || torn.Incomplete.IsSet(t.dir) {
		repaired := trimmed || e.events.repaired.Load()
		if e, err = t.salvage(e); err != nil {
			return nil, err
		}
		e.events.repaired.Store(repaired)
		t.mu.Lock()
		t.lastUse = d.cfg.Now() // the head is empty, but the tenant's senders are about to return
		if e.torn {
			t.retryAt = time.Now().Add(salvagePause * time.Since(began))
		}
		t.mu.Unlock()
	}
	if err := e.restoreRefused(d.ctx); err != nil {
		d.cfg.Log.Warn("failed to read refused series, the series limit counts them", "tenant", s.Tenant, "err", err)
	}
	if err := e.readmit(d.ctx); err != nil {
		return nil, errors.Join(err, e.close())
	}
	t.syncFailed.Store(false)
	d.cfg.Log.Info("tenant opened", "tenant", s.Tenant, "incarnation", s.Incarnation,
		"series", e.db.Head().NumSeries(), "blocks", e.blockCount(), "took", time.Since(began))
	return e, nil
}

// openRepaired opens the TSDB. If the TSDB repairs a log, now or in an attempt that was interrupted,
// openRepaired records the loss and marks the logs as incomplete.
func (t *tenant) openRepaired(s Settings, closed bool) (*engine, error) {
	d := t.d
	for repairs := 0; ; repairs++ {
		interrupted := torn.Repairing.IsSet(t.dir)
		e, err := openEngine(&d.cfg, t.dir, s, t.archive, closed && repairs == 0)
		if err != nil {
			return nil, err
		}
		if !e.events.repaired.Swap(repairs > 0) && !interrupted {
			return e, nil
		}
		gap := Gap{Mint: e.repairedFrom(d.state.lastSync()), Maxt: d.cfg.Now().UnixMilli()}
		// After torn.Trim, a power cut explains only a hole. Other damage may have hit fsynced samples.
		unsynced := !interrupted && e.events.damage == torn.Hole && torn.Incomplete.IsSet(t.dir)
		gap.PowerCut = (!s.Fsync || unsynced) && d.state.powerCutSince(s.Key, gap.Mint)
		if interrupted || e.events.damage != torn.Tail { // the head's newest sample may come from other files
			gap.Mint = min(gap.Mint, t.files.logsSince())
		}
		// The TSDB does not fsync a repaired segment. It also skips the WBL replay after a WAL repair, so
		// open it again.
		if err := errors.Join(syncLogs(t.dir, map[string]int{}, d.cfg.fsync), d.state.declareGap(s.Key, gap), torn.Incomplete.Set(t.dir), e.close()); err != nil {
			return nil, err
		}
		if err := torn.Repairing.Clear(t.dir); err != nil {
			return nil, err
		}
		if repairs == maxRepairs {
			return nil, fmt.Errorf("WAL or WBL in %s is still corrupt after a repair: check the disk", t.dir)
		}
	}
}

// spawn runs f in a goroutine that Close waits for. Once the DB is closing, it returns false
// without running f.
func (d *DB) spawn(f func()) bool {
	d.workMu.Lock()
	defer d.workMu.Unlock()
	if d.closing {
		return false
	}
	d.work.Go(f)
	return true
}

// Run performs periodic fsyncs, head compaction, merges and retention until ctx is canceled.
func (d *DB) Run(ctx context.Context) error {
	var loops sync.WaitGroup
	defer loops.Wait()
	loops.Go(func() { d.cfg.every(ctx, d.cfg.SyncEvery, d.syncAll) })
	loops.Go(func() { d.limitJournal(ctx) })
	loops.Go(func() { d.cfg.every(ctx, mapEvery, d.mapAll) })
	loops.Go(func() { d.cfg.every(ctx, markEvery, d.Usage().markCreations) })
	loops.Go(func() { d.Usage().measureDisks(ctx) })
	loops.Go(func() { d.runMerges(ctx) })
	d.cfg.every(ctx, d.cfg.cutEvery(), func() {
		d.spawn(func() { d.cutDue(ctx) })
		d.retainAll(ctx)
	})
	return nil
}

func (c *Config) every(ctx context.Context, period time.Duration, f func()) {
	tick := time.NewTicker(max(period, c.MinInterval))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			f()
		}
	}
}

// Close flushes and closes all tenants. It waits up to 30 seconds for readers. A tenant that is
// still being read after that stays open, and the shutdown counts as unclean.
func (d *DB) Close() error {
	d.mu.Lock()
	wasOpen := d.open.Load() && !d.closed
	d.closed = true
	d.mu.Unlock()
	d.workMu.Lock()
	d.closing = true
	d.workMu.Unlock()
	closeCtx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	defer context.AfterFunc(closeCtx, d.stop)()
	var errs []error
	for _, t := range d.all() {
		err := t.drain(closeCtx)
		if err != nil {
			t.abandon()
		}
		t.files.checkAtStop()
		errs = append(errs, err, t.removeLostChunks(), t.syncClosed())
	}
	d.work.Wait()
	d.stop()
	if wasOpen {
		errs = append(errs, d.journal.Close(syncNone))
	}
	if d.ownCache {
		d.cfg.Blocks.Close()
	}
	err := errors.Join(errs...)
	if wasOpen && err == nil {
		err = d.state.markSynced(d.cfg.Now(), true)
	}
	if err != nil {
		return fmt.Errorf("close tsdb: %w", err)
	}
	return nil
}
