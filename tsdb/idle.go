package tsdb

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// idleTimeout is how long an unused TSDB stays open after all of its samples are in blocks. An open
// TSDB costs a third of a megabyte plus file descriptors and memory maps; a closed TSDB costs only
// a list of its blocks.
const idleTimeout = 5 * time.Minute

// closeIdle closes the tenant's TSDB if all of its samples are in blocks and it has not been used
// for idleTimeout. Queries then read the blocks directly, and the next write reopens the TSDB.
//
// If the last block of a TSDB has expired, the TSDB is closed immediately and the block is removed.
// The WAL still has the block's samples, so it is removed first. A crash between the two removals
// leaves an empty head and the block, as before.
func (t *tenant) closeIdle(expired func(blockSpan) bool) error {
	t.mu.Lock()
	if t.opening || t.draining || t.reopening || t.gone || t.engine == nil && !t.idle || t.engine != nil && t.engine.users > 0 {
		t.mu.Unlock()
		return nil
	}
	e := t.engine
	due := t.canArchive()
	if e != nil {
		due = e.allInBlocks() && (t.d.cfg.Now().Sub(t.lastUse) >= idleTimeout || allExpired(e.db.BlockMetas(), expired))
	} else if len(t.lastBlocks) > 0 {
		due = due || !slices.ContainsFunc(t.lastBlocks, func(b blockSpan) bool { return !expired(b) })
	}
	clearHead := t.erasure.clearHead.Load() && (e == nil || e.allInBlocks())
	if !due && !clearHead {
		t.mu.Unlock()
		return nil
	}
	if err := t.d.cfg.checkDisk(t.dir, reopenSpace); err != nil {
		t.mu.Unlock()
		return nil // skip closing the TSDB; the write path already reports the disk error
	}
	t.draining = true
	t.mu.Unlock()

	var left []blockSpan
	var err error
	if e != nil {
		err = e.close()
	}
	if err == nil {
		err = t.files.unlistHead()
	}
	if err == nil {
		err = t.d.cfg.archiveClosed(t.key, t.dir, t.archive)
	}
	if err == nil && clearHead {
		err = t.clearHeadFiles()
	}
	if err == nil {
		left, err = t.removeExpired(expired)
	}
	if err == nil {
		err = t.writeIdleNote()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.engine, t.draining = nil, false
	t.idle, t.lastBlocks = err == nil, left
	t.broadcast()
	if err != nil {
		t.setFailed(err)
		t.retryAt = time.Now().Add(openRetry) // retryOpen reopens the tenant after this time
		return fmt.Errorf("close idle tenant: %w", err)
	}
	return nil
}

// canArchive reports whether a closed TSDB has a block, other than its newest, that may be
// archived. The caller holds mu.
func (t *tenant) canArchive() bool {
	newest := int64(math.MinInt64)
	for _, b := range t.lastBlocks {
		newest = max(newest, b.maxt)
	}
	ready := slices.DeleteFunc(slices.Clone(t.lastBlocks), func(b blockSpan) bool { return t.d.cfg.awaitsUpload(t.key, b.id) })
	return len(ready) > 1 || len(ready) == 1 && ready[0].maxt < newest
}

// allExpired reports whether there is at least one block and all blocks have expired.
func allExpired(all []promtsdb.BlockMeta, expired func(blockSpan) bool) bool {
	return len(all) > 0 && !slices.ContainsFunc(all, func(m promtsdb.BlockMeta) bool { return !expired(spanOf(m)) })
}

// allInBlocks reports whether every sample appended to the TSDB has been compacted into a block.
func (e *engine) allInBlocks() bool {
	head := e.db.Head()
	return !e.torn && !e.logs.failed.Load() && head.NumSeries() == 0 && head.MinTime() >= head.MaxTime()
}

// logDirs are the directories of the TSDB's head: the WAL, the WBL and the m-mapped chunks.
var logDirs = []string{walName, wblName, chunksName}

// removeExpired returns the remaining blocks of a closed TSDB. If all blocks have expired, it
// removes the head's files and then the blocks.
func (t *tenant) removeExpired(expired func(blockSpan) bool) ([]blockSpan, error) {
	left, err := spansIn(t.dir)
	if err != nil || len(left) == 0 || slices.ContainsFunc(left, func(b blockSpan) bool { return !expired(b) }) {
		return left, err
	}
	if err := t.removeLogs(); err != nil {
		return nil, err
	}
	return nil, t.files.removeBlocks(left, func() error {
		for _, b := range left {
			dir := filepath.Join(t.dir, b.id.String())
			t.d.cfg.Blocks.Drop(dir)
			if err := durable.RemoveDir(dir); err != nil {
				return err
			}
		}
		return nil
	})
}

// removeLogs removes the WAL, WBL and head chunk files of a closed TSDB. The manifest must no
// longer list them.
func (t *tenant) removeLogs() error {
	for _, name := range logDirs {
		if err := durable.RemoveDir(filepath.Join(t.dir, name)); err != nil {
			return fmt.Errorf("remove head files: %w", err)
		}
	}
	// New logs could match the sizes in an old idle marker.
	if err := os.RemoveAll(filepath.Join(t.dir, idleNoteName)); err != nil {
		return fmt.Errorf("remove head files: %w", err)
	}
	if err := durable.Sync(t.dir); err != nil {
		return fmt.Errorf("remove head files: %w", err)
	}
	return nil
}

// spansIn lists the blocks in a TSDB directory.
func spansIn(dir string) (out []blockSpan, err error) {
	blocks, err := blockdir.List(dir, ulid.ParseStrict, func(ulid.ULID) bool { return true })
	for _, b := range blocks {
		out = append(out, spanOf(b.BlockMeta))
	}
	return out, err
}

// readIdle returns a querier over an idle tenant's blocks without opening its TSDB. It returns
// false if the tenant is not idle and must be read through the TSDB.
func (t *tenant) readIdle(mint, maxt int64) (storage.ChunkQuerier, bool, error) {
	left, idle := t.idleBlocks()
	if !idle {
		return nil, false, nil
	}
	// Open the unarchived blocks first, so that a block that is archived concurrently is found in
	// the archive.
	last := slices.DeleteFunc(slices.Clone(left), func(b blockSpan) bool { return !b.overlaps(mint, maxt) })
	path := func(b blockSpan) string { return filepath.Join(t.dir, b.id.String()) }
	qs, err := openEach(t.d.cfg.Blocks, last, path, mint, maxt, t)
	if err != nil {
		return nil, true, err
	}
	old, err := t.archive.open(mint, maxt)
	if err != nil {
		return nil, true, errors.Join(err, closeAll(qs))
	}
	return mergeChunks(append(qs, old...)), true, nil
}

// idleBlocks returns the unarchived blocks of an idle tenant.
func (t *tenant) idleBlocks() (left []blockSpan, idle bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lastBlocks, t.idle
}
