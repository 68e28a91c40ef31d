package tsdb

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"syscall"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/manifest"
	"github.com/muster-metrics/muster/tsdb/oslimit"
	"github.com/muster-metrics/muster/tsdb/torn"
)

// unlistedHead returns the initial manifest entry for the head of a tenant without a manifest, or
// nil if all samples are in blocks. The head's samples are newer than the newest block compacted
// from the head, which is never archived.
func (t *tenant) unlistedHead() *manifest.Head {
	if !exists(filepath.Join(t.dir, walName)) || idleNoteIsValid(t.dir) {
		return nil
	}
	var since int64
	blocks, _ := spansIn(t.dir) // unreadable blocks are reported when the TSDB opens
	for i, b := range blocks {
		if i == 0 || b.mint < since {
			since = b.mint
		}
	}
	return &manifest.Head{WALSince: since, WBLSince: since}
}

// checkHead adds the head's new files to the manifest. If the WAL or WBL has lost files, it records
// the time range whose samples may be missing.
func (v *inventory) checkHead() error {
	if v.Head == nil {
		return nil
	}
	before := v.Lost
	missing, err := v.scanHead()
	if err != nil {
		return err
	}
	if v.Lost.WAL != before.WAL || v.Lost.WBL != before.WBL {
		err = v.declareLostLogs()
	}
	return errors.Join(err, v.replaceMissing(missing))
}

// scanHead updates the in-memory manifest and returns the head's missing files. If the manifest has
// no head entry, it finds only holes in the file sequence, which would prevent the TSDB from
// opening.
func (v *inventory) scanHead() (missing []string, err error) {
	var listed manifest.Head
	if v.Head != nil {
		listed = *v.Head
	}
	found, missing, err := listed.Scan(v.t.dir)
	if err != nil {
		return nil, err
	}
	now := v.t.d.cfg.Now().UnixMilli() // caps the recorded times in case the clock was set back
	found.WALSince, found.WBLSince = min(found.WALSince, now), min(found.WBLSince, now)
	if v.Head != nil && found != listed {
		v.Head, v.dirty = &found, true
	}
	if len(missing) > 0 {
		v.Lost.Add(missing)
		v.dirty = true
		level, text := slog.LevelInfo, "head chunk files are missing, they will be rebuilt from the WAL when the tenant is next opened"
		if v.Lost.Logs() {
			level, text = slog.LevelError, "WAL or WBL files are missing, other replicas serve their samples"
		}
		v.t.d.cfg.Log.Log(v.t.d.ctx, level, text, "tenant", v.t.key.Tenant, "directory", v.t.dir, "files", len(missing), "first", missing[0])
	}
	return missing, nil
}

// replaceMissing creates placeholders for missing WAL, WBL and head chunk files. It first saves the
// manifest, which records the loss, because the files no longer appear to be missing afterwards.
func (v *inventory) replaceMissing(missing []string) error {
	if len(missing) == 0 {
		return nil
	}
	if err := v.save(); err != nil {
		return err
	}
	return manifest.AddPlaceholders(v.t.dir, missing)
}

// declareLostLogs records that all writes since the last head compaction may be lost. A single lost
// WAL segment affects all of them, because later segments and the WBL refer to its series records.
func (v *inventory) declareLostLogs() error {
	gap := Gap{Mint: v.Head.WBLSince, Maxt: v.t.d.cfg.Now().UnixMilli()}
	if v.Lost.WAL {
		gap.Mint = min(gap.Mint, v.Head.WALSince)
	}
	gap.Mint = max(gap.Mint, 0)
	return v.t.d.state.declareGap(v.t.key, gap)
}

// logsSince returns the time from which samples may be only in the WAL or WBL.
func (v *inventory) logsSince() int64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.Head == nil {
		return math.MaxInt64
	}
	return max(min(v.Head.WALSince, v.Head.WBLSince), 0)
}

// beforeOpen checks the files of a closed TSDB and prepares them for opening. It reports whether
// the WAL or WBL has lost files, in which case the caller must call salvage. The caller must always
// call afterOpen.
func (v *inventory) beforeOpen() (lostLogs bool, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.busy = true
	if err := v.load(); err != nil {
		return false, err
	}
	if err := v.checkBlocks(0, false); err != nil {
		return false, err
	}
	missing, err := v.scanHead()
	if err != nil {
		return false, err
	}
	if v.Lost.Logs() && v.Head != nil {
		// Record the loss again, so that it also covers the samples that the TSDB accepted after the missing
		// log files were noticed and before it was closed.
		if err := v.declareLostLogs(); err != nil {
			return false, err
		}
		v.Head = nil // keeps later attempts to open the TSDB from recording the same loss again
		if err := v.saveRemoval(); err != nil {
			return false, err
		}
	}
	if err := v.replaceMissing(missing); err != nil {
		return false, err
	}
	if v.Lost.Chunks || v.Head != nil && !v.Head.Checked {
		// With only some chunk files left, WAL replay would skip all samples that precede the
		// newest remaining chunk of their series. For unchecked logs, the files would make
		// restoreSkipped overlook samples that a replay after a crash skips.
		err = durable.RemoveDir(filepath.Join(v.t.dir, chunksName))
	}
	return v.Lost.Logs(), err
}

// afterOpen adds the files of a newly opened TSDB to the manifest, before the TSDB accepts samples.
// e is nil if opening failed.
func (v *inventory) afterOpen(e *engine) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.busy = false
	if e == nil {
		return
	}
	head := manifest.Head{WALSince: e.headSince(), WBLSince: min(e.db.Head().MinOOOTime(), e.cfg.Now().UnixMilli()), Checked: true}
	if v.Head != nil {
		head.WBLSince = max(head.WBLSince, v.Head.WBLSince)
	}
	v.Head, v.Lost, v.dirty = &head, manifest.Lost{}, true
	v.warn(errors.Join(v.checkBlocks(0, true), v.checkHead(), v.save()))
}

// checkAtStop adds the head files created since the last check to the manifest, at shutdown.
func (v *inventory) checkAtStop() {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.loaded && !v.busy {
		v.warn(errors.Join(v.checkHead(), v.save()))
	}
}

// headSince returns the time from which in-order samples may not be in a block yet.
func (e *engine) headSince() int64 {
	now := e.cfg.Now().UnixMilli()
	if e.db.Head().NumSeries() == 0 {
		return now
	}
	return min(e.db.Head().MinTime(), now)
}

// runCut runs a head compaction function through engine.run, and updates the manifest afterwards.
// It checks for missing files first, because truncating the head's files would hide a loss. The
// caller holds the cutting mutex.
func (e *engine) runCut(f func() error) error {
	if t := e.owner.Load(); t != nil && e.loss.err() == nil {
		t.files.beforeCut()
		defer t.files.afterCut(e)
	}
	return e.run(f)
}

func (v *inventory) beforeCut() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.busy = true
	if v.loaded {
		v.warn(v.checkHead())
	}
}

func (v *inventory) afterCut(e *engine) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.busy = false
	if !v.loaded || v.Head == nil {
		return
	}
	before := *v.Head
	// Reset the manifest's list of head chunk files, which the compaction has truncated. After a
	// crash before this point, those files count as lost, which only makes the next WAL replay
	// slower.
	v.Head.Chunks, v.Head.WALSince = manifest.Range{}, e.headSince()
	if !e.ooo.open.Load() {
		v.Head.WBLSince = v.Head.WALSince
	}
	v.dirty = v.dirty || *v.Head != before
	v.warn(errors.Join(v.checkBlocks(0, true), v.checkHead(), v.save()))
}

// truncatingWBL keeps the manifest consistent while the given function writes the out-of-order head
// to blocks and truncates the WBL. No out-of-order sample may be appended until these blocks are
// written.
func (e *engine) truncatingWBL(cut func() error) error {
	t := e.owner.Load()
	if t == nil {
		return cut()
	}
	began := e.cfg.Now().UnixMilli()
	if err := t.files.changeHead(func(h *manifest.Head) error {
		h.WBL.First = manifest.Truncating
		return t.files.saveRemoval()
	}); err != nil {
		return err
	}
	if err := cut(); err != nil {
		return err
	}
	return t.files.changeHead(func(h *manifest.Head) error {
		h.WBLSince = began
		return nil
	})
}

// listWBL adds a newly opened WBL to the manifest, before its first sample is appended.
func (e *engine) listWBL() {
	if t := e.owner.Load(); t != nil {
		_ = t.files.changeHead(func(h *manifest.Head) error {
			h.WBLSince = e.cfg.Now().UnixMilli()
			if !t.files.busy {
				t.files.warn(errors.Join(t.files.checkHead(), t.files.save()))
			}
			return nil
		})
	}
}

// changeHead calls the given function with the manifest's entry for the head's files, if there is
// one, while holding mu.
func (v *inventory) changeHead(change func(*manifest.Head) error) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.loaded || v.Head == nil {
		return nil
	}
	v.dirty = true
	return change(v.Head)
}

// unlistHead removes the head of a closed TSDB from the manifest, because all samples are in
// blocks.
func (v *inventory) unlistHead() error {
	return v.changeHead(func(*manifest.Head) error {
		v.Head = nil
		return v.saveRemoval()
	})
}

// salvage writes the samples that remain in an incomplete WAL or WBL to blocks, and replaces the engine
// with one that has new logs (see package torn). After a crash, the manifest or a marker still records
// the loss, so the salvage is repeated when the tenant is next opened.
//
// If the disk has no room for the blocks, salvage returns the old engine, which then serves queries but
// refuses samples. A later write reopens it.
func (t *tenant) salvage(e *engine) (*engine, error) {
	active, err := e.limitedSeries(t.d.ctx, math.MaxInt64, math.MinInt64)
	if err == nil {
		err = torn.SaveSeries(t.dir, active)
	}
	if err == nil {
		err = t.files.changeHead(func(h *manifest.Head) error {
			h.WBL.First, h.Chunks = manifest.Truncating, manifest.Range{}
			return t.files.saveRemoval()
		})
	}
	if err == nil {
		_, err = e.cutAll(t.d.ctx)
	}
	if !errors.Is(err, ErrGivenUp) {
		full := errors.Is(err, oslimit.ErrDiskFull) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
		if full && torn.Incomplete.Set(t.dir) == nil { // afterOpen clears the manifest's record of the loss
			e.cfg.Log.Error("no room to salvage an incomplete WAL or WBL, the tenant refuses samples: free disk space", "tenant", t.key.Tenant, "err", err)
			e.torn = true
			return e, nil
		}
		err = errors.Join(err, e.close())
	}
	if err == nil {
		err = t.files.unlistHead()
	}
	if err == nil {
		err = t.removeLogs()
	}
	if err == nil {
		err = torn.Incomplete.Clear(t.dir)
	}
	if err != nil {
		return nil, fmt.Errorf("salvage samples from incomplete WAL or WBL: %w", err)
	}
	return openEngine(e.cfg, t.dir, *e.settings.Load(), t.archive, false)
}

// rescue replaces, in the background, an open engine whose WAL or WBL has lost files. The engine's
// memory may hold the only copy of some samples, so it stays in use until they are in blocks.
func (t *tenant) rescue() {
	if !t.damage.rescuing.CompareAndSwap(false, true) {
		return
	}
	started := t.d.spawn(func() {
		defer t.damage.rescuing.Store(false)
		e := t.peek()
		if e == nil {
			return
		}
		err := e.stopAndCut(t.d.ctx)
		t.release(e)
		if err != nil {
			t.d.cfg.Log.Error("failed to compact head after WAL or WBL files were lost, retrying", "tenant", t.key.Tenant, "err", err)
			return
		}
		t.reopen(e)
	})
	if !started {
		t.damage.rescuing.Store(false)
	}
}

// stopAndCut compacts the entire head and makes the engine refuse samples. The first compaction may
// take minutes and runs while appends continue; the second covers only the samples appended during
// the first.
func (e *engine) stopAndCut(ctx context.Context) error {
	if _, err := e.cutAll(ctx); err != nil {
		return err
	}
	select {
	case e.writing <- struct{}{}:
	case <-e.loss.done:
		return e.loss.err()
	}
	e.torn = true
	<-e.writing
	_, err := e.cutAll(ctx)
	return err
}
