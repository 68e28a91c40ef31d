package tsdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/journal"
	"github.com/muster-metrics/muster/tsdb/torn"
)

// syncAll fsyncs every modified WAL and WBL, as a checkpoint of the journal. All tenants share one
// last-fsync time, so it advances only if every fsync succeeds.
func (d *DB) syncAll() {
	now := d.cfg.Now()
	var syncErr error
	err := d.journal.Checkpoint(func() (synced map[*journal.Source]bool) {
		synced, syncErr = d.syncTenants()
		return synced
	})
	err = errors.Join(syncErr, err)
	if err == nil {
		end := d.cfg.disk.pending.Begin()
		err = d.state.markSynced(now, false)
		end()
	}
	if err != nil {
		d.met.syncFailures.Inc()
		d.cfg.Log.Error("failed to fsync WAL", "err", err)
	}
}

// SyncLogs makes all samples that were committed before the call durable.
func (d *DB) SyncLogs() error {
	_, err := d.syncTenants()
	return err
}

// syncTenants fsyncs the logs of all tenants, and returns the open ones for which that has succeeded.
func (d *DB) syncTenants() (map[*journal.Source]bool, error) {
	synced := map[*journal.Source]bool{}
	var errs []error
	for _, t := range d.all() {
		e := t.peek()
		if e == nil {
			errs = append(errs, t.syncClosed())
			continue
		}
		if d.journal.Newest(t.key.String()) != 0 { // the journal also has bytes that no commit has written
			e.unsynced.Store(true)
		}
		err := e.logs.await(context.Background())
		synced[e.source] = err == nil
		errs = append(errs, err, e.catalog.Sync())
		t.release(e)
	}
	return synced, errors.Join(errs...)
}

// syncClosed fsyncs the WAL and WBL of a tenant that has no usable engine, because the last engine
// was abandoned or the next is still being opened.
func (t *tenant) syncClosed() error {
	if t.syncFailed.Load() && !t.isIdle() {
		return errSyncFailed
	}
	t.mu.Lock()
	left := !t.idle && (t.failed != nil || t.opening || t.draining)
	t.mu.Unlock()
	if !left {
		return nil
	}
	return syncLogs(t.dir, map[string]int{}, t.d.cfg.fsync)
}

// Sync makes the tenant's samples that were committed before the call durable.
func (d *DB) Sync(ctx context.Context, key Key) error {
	t, err := d.find(key)
	if err != nil {
		return fmt.Errorf("fsync %s: %w", key, err)
	}
	e := t.peek()
	if e == nil {
		return t.syncClosed()
	}
	defer t.release(e)
	return d.awaitDurable(ctx, e)
}

var (
	errNotSynced  = errors.New("samples are not durable")
	errSyncFailed = errors.New("an fsync of the WAL has failed: check the disk")
)

// A logSyncer fsyncs an engine's WAL and WBL. All callers that arrive during one fsync share the next.
// The TSDB itself fsyncs only when it starts a new segment, and does not report when that has finished.
type logSyncer struct {
	e    *engine
	turn chan struct{} // held during an fsync
	// failed is never cleared. Linux may drop the data of a failed fsync and let a retry succeed.
	failed atomic.Bool

	mu   sync.Mutex
	next *syncRound // the round that has not started yet, if any
}

type syncRound struct {
	done chan struct{}
	err  error
}

// await returns when the samples that were committed before the call are durable, or when ctx ends.
func (s *logSyncer) await(ctx context.Context) error {
	s.mu.Lock()
	if s.next == nil {
		s.next = &syncRound{done: make(chan struct{})}
		t := s.e.owner.Load()
		t.mu.Lock()
		s.e.users++ // the round may outlast its callers
		t.mu.Unlock()
		go s.run(t, s.next)
	}
	r := s.next
	s.mu.Unlock()
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return fmt.Errorf("%w: wait for fsync: %w", errNotSynced, ctx.Err())
	}
}

func (s *logSyncer) run(t *tenant, r *syncRound) {
	defer close(r.done)
	defer t.release(s.e)
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	s.mu.Lock()
	s.next = nil
	s.mu.Unlock()
	if err := s.sync(t); err != nil {
		r.err = fmt.Errorf("%w: %w", errNotSynced, err)
	}
	if s.failed.Load() {
		t.reopen(s.e)
	}
}

func (s *logSyncer) sync(t *tenant) error {
	e := s.e
	if s.failed.Load() {
		return errSyncFailed
	}
	if !e.clearFlag(&e.unsynced) {
		return nil
	}
	err := syncLogs(e.dir, e.synced, e.cfg.fsync)
	if e.events.unsynced.Load() {
		err = errSyncFailed
	}
	if err == nil {
		return nil
	}
	e.unsynced.Store(true)
	if p, ok := errors.AsType[*fs.PathError](err); ok && p.Op == "open" {
		return err // no fsync was attempted, so a retry is safe
	}
	t.syncFailed.Store(true)
	s.failed.Store(true)
	e.cfg.Log.Error("fsync failed, reopening tenant", "tenant", e.key.Tenant, "err", err)
	return errors.Join(err, t.declareUnsynced())
}

// declareUnsynced records that the logs may have lost their unsynced records, as in a power cut.
func (t *tenant) declareUnsynced() error {
	synced, now := t.d.state.lastSync(), t.d.cfg.Now().UnixMilli()
	gap := Gap{Mint: min(synced, now), Maxt: max(synced, now), PowerCut: true}
	return errors.Join(t.d.state.declareGap(t.key, gap), torn.Incomplete.Set(t.dir))
}

// clearFlag clears a dirty flag that every commit sets, and reports whether it was set. The caller
// then fsyncs the logs or m-maps the chunks. The flag stays set while an append is running, because
// that work may miss the append's commit.
func (e *engine) clearFlag(mark *atomic.Bool) bool {
	set := mark.Swap(false)
	if set && len(e.writing) > 0 {
		mark.Store(true)
	}
	return set
}

// syncLogs fsyncs the WAL and WBL segments in dir, starting with the last segment that was synced
// before, and any directory that has new segments. The synced argument maps each log name to the
// number of its last synced segment plus one.
func syncLogs(dir string, synced map[string]int, fsync func(string) error) error {
	for _, name := range logNames {
		path := filepath.Join(dir, name)
		from := synced[name] - 1
		last, err := syncSegments(path, from, fsync)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return fmt.Errorf("fsync WAL: %w", err)
		}
		if last != from {
			if err := durable.Sync(path); err != nil {
				return fmt.Errorf("fsync WAL: %w", err)
			}
			if err := durable.Sync(dir); err != nil {
				return fmt.Errorf("fsync WAL: %w", err)
			}
		}
		synced[name] = last + 1
	}
	return nil
}

// syncSegments fsyncs the log segments in dir, starting at the given segment number, and returns
// the highest segment number.
func syncSegments(dir string, from int, fsync func(string) error) (last int, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return 0, err
	}
	last = from
	for _, entry := range entries {
		n, err := strconv.Atoi(entry.Name())
		if err != nil || n < from {
			continue
		}
		// If the segment has been removed, its samples are in a checkpoint or a block.
		if err := fsync(filepath.Join(dir, entry.Name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
		last = max(last, n)
	}
	return last, nil
}

func (c *Config) fsync(path string) error {
	defer c.disk.pending.Begin()()
	if c.Fsync != nil {
		return c.Fsync(path)
	}
	return durable.Sync(path)
}

// mapEvery is the interval at which full head chunks are m-mapped. The cost is proportional to the
// number of chunks: at a one-minute interval, a small machine would stall writes for half a second.
const mapEvery = 5 * time.Second

// mapAll m-maps the full head chunks of all open tenants, if the disk accepts writes.
func (d *DB) mapAll() {
	_ = d.cfg.disk.probe() // refresh the check that the disk is writable; appends use its cached result
	d.eachOpen((*engine).mapChunks)
}

// chunkBytes is an upper bound on the size of the chunks that one series fills between two m-map
// rounds.
const chunkBytes = 1 << 10

func (e *engine) mapChunks() {
	if !e.unmapped.Load() {
		return
	}
	if e.cfg.probeDisk(e.dir, max(e.cfg.MinFree, 0)+e.chunkSpace()) != nil {
		return
	}
	e.clearFlag(&e.unmapped)
	err := e.run(func() error {
		e.db.ForceHeadMMap() // the same call that the TSDB's own background loop makes
		return nil
	})
	if err != nil {
		e.cfg.Log.Error("failed to m-map head chunks", "tenant", e.key.Tenant, "err", err)
	}
}

// chunkSpace returns the disk space, in bytes, that m-mapping the head's full chunks may need.
func (e *engine) chunkSpace() int64 { return chunkBytes * int64(e.db.Head().NumSeries()) }
