package tsdb

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// syncAll syncs the logs that have changed. Only if all succeed does the time of the last
// sync change, because there is one for all tenants.
func (d *DB) syncAll() {
	now := d.cfg.Now()
	err := d.SyncLogs()
	if err == nil {
		err = d.state.markSynced(now, false)
	}
	if err != nil {
		d.met.syncFailures.Inc()
		d.cfg.Log.Error("logs not synced", "err", err)
	}
}

// SyncLogs writes all samples that were committed before the call to the disk.
func (d *DB) SyncLogs() error {
	var errs []error
	for _, t := range d.all() {
		e := t.peek()
		if e == nil {
			errs = append(errs, t.syncClosed())
			continue
		}
		errs = append(errs, e.sync())
		t.release(e)
	}
	return errors.Join(errs...)
}

// syncClosed syncs logs that no engine syncs, because the last one was given up or the next
// one is being opened.
func (t *tenant) syncClosed() error {
	t.mu.Lock()
	left := !t.idle && (t.failed != nil || t.opening || t.draining)
	t.mu.Unlock()
	if !left {
		return nil
	}
	return syncLogs(t.dir, map[string]int{})
}

// sync syncs the engine's logs. The TSDB itself does so only when it begins a new segment,
// and does not say when that is done.
func (e *engine) sync() error {
	e.syncing.Lock()
	defer e.syncing.Unlock()
	if err := e.catalog.Sync(); err != nil {
		return err
	}
	if !e.clearFlag(&e.unsynced) {
		return nil
	}
	if err := syncLogs(e.dir, e.synced); err != nil {
		e.unsynced.Store(true)
		return err
	}
	return nil
}

// clearFlag clears a flag that every commit sets, and says whether it was set. The caller
// then does the work that the flag asks for. While an append runs the flag stays set,
// because the work may miss its commit.
func (e *engine) clearFlag(mark *atomic.Bool) bool {
	set := mark.Swap(false)
	if set && len(e.writing) > 0 {
		mark.Store(true)
	}
	return set
}

// syncLogs syncs the segments of the logs in dir, beginning with the newest one of the last
// sync, and the directories that have new segments. synced has the number after that segment.
func syncLogs(dir string, synced map[string]int) error {
	for _, name := range []string{walName, wblName} {
		path := filepath.Join(dir, name)
		from := synced[name] - 1
		last, err := syncSegments(path, from)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return fmt.Errorf("sync logs: %w", err)
		}
		if last != from {
			if err := errors.Join(durable.Sync(path), durable.Sync(dir)); err != nil {
				return fmt.Errorf("sync logs: %w", err)
			}
		}
		synced[name] = last + 1
	}
	return nil
}

// syncSegments syncs the segments with a number of at least from, and returns the highest.
func syncSegments(dir string, from int) (last int, err error) {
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
		// The samples of a segment that is gone are in a checkpoint or a block.
		if err := durable.Sync(filepath.Join(dir, entry.Name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
		last = max(last, n)
	}
	return last, nil
}

// mapEvery is how often full chunks are written to mapped files. The cost is proportional
// to their number; once a minute it kept a small machine busy for half a second, in which
// no write was answered.
const mapEvery = 5 * time.Second

// mapAll moves full chunks from memory to mapped files, if the disk accepts writes.
func (d *DB) mapAll() {
	_ = d.cfg.disk.probe() // appends use the result
	d.eachOpen((*engine).mapChunks)
}

// chunkBytes is more than the chunks take that a series fills between two rounds.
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
		e.db.ForceHeadMMap() // the TSDB's own loop calls it, too
		return nil
	})
	if err != nil {
		e.cfg.Log.Error("chunks not written", "tenant", e.key.Tenant, "err", err)
	}
}

// chunkSpace is the disk space that the head's full chunks may need, in bytes.
func (e *engine) chunkSpace() int64 { return chunkBytes * int64(e.db.Head().NumSeries()) }
