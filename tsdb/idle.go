package tsdb

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// idleTimeout is how long an unused TSDB stays open after all of its samples are in blocks.
// An open one costs a third of a megabyte, some descriptors and memory maps; a closed one
// only a list of its blocks.
const idleTimeout = 5 * time.Minute

// closeIdle closes the tenant's TSDB if all of its samples are in blocks and it was not
// used for a while. The blocks are read without it, and the next write opens it again.
//
// If the last block of a TSDB has expired, it is closed at once and the block is removed.
// The logs still have its samples and are removed first. After a crash between the two, the
// TSDB is empty and the block is there, as before.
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
	if !due {
		t.mu.Unlock()
		return nil
	}
	if err := t.d.cfg.checkDisk(t.dir, reopenSpace); err != nil {
		t.mu.Unlock()
		return nil // writes report the disk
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
	t.announce()
	if err != nil {
		t.setFailed(err)
		t.retryAt = time.Now().Add(openRetry) // it is opened again: see retryOpen
		return fmt.Errorf("close idle tenant: %w", err)
	}
	return nil
}

// canArchive says whether a closed TSDB has left a block, beside its newest one, that may
// be archived. The caller holds mu.
func (t *tenant) canArchive() bool {
	if !t.d.cfg.mayArchive() {
		return false
	}
	newest := int64(math.MinInt64)
	for _, b := range t.lastBlocks {
		newest = max(newest, b.maxt)
	}
	return slices.ContainsFunc(t.lastBlocks, func(b blockSpan) bool { return b.maxt < newest && t.d.cfg.shipped(t.key, b.id) })
}

// allExpired says whether there are blocks, and all of them have expired.
func allExpired(all []promtsdb.BlockMeta, expired func(blockSpan) bool) bool {
	return len(all) > 0 && !slices.ContainsFunc(all, func(m promtsdb.BlockMeta) bool { return !expired(spanOf(m)) })
}

// allInBlocks says whether all samples that the TSDB took are in blocks.
func (e *engine) allInBlocks() bool {
	head := e.db.Head()
	return !e.torn && head.NumSeries() == 0 && head.MinTime() >= head.MaxTime()
}

// logDirs are the directories in which the TSDB keeps its head.
var logDirs = []string{walName, wblName, chunksName}

// removeExpired lists the blocks of a closed TSDB. If all of them have expired, it removes
// the logs and then the blocks.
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

// removeLogs removes the head's files of a closed TSDB. The manifest must not list them.
func (t *tenant) removeLogs() error {
	for _, name := range logDirs {
		if err := durable.RemoveDir(filepath.Join(t.dir, name)); err != nil {
			return fmt.Errorf("remove logs: %w", err)
		}
	}
	if err := durable.Sync(t.dir); err != nil {
		return fmt.Errorf("remove logs: %w", err)
	}
	return nil
}

// spansIn lists the blocks of a TSDB's directory.
func spansIn(dir string) (out []blockSpan, err error) {
	blocks, err := blockdir.List(dir, ulid.ParseStrict, func(ulid.ULID) bool { return true })
	for _, b := range blocks {
		out = append(out, spanOf(b.BlockMeta))
	}
	return out, err
}

// readIdle reads a tenant without its TSDB; false: the tenant is not idle, and has to be
// read through the TSDB.
func (t *tenant) readIdle(mint, maxt int64) (storage.ChunkQuerier, bool, error) {
	left, idle := t.idleBlocks()
	if !idle {
		return nil, false, nil
	}
	// The last blocks are opened before the archive: one that is archived meanwhile is found
	// there.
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

// idleBlocks gives the blocks of an idle tenant that are not archived.
func (t *tenant) idleBlocks() (left []blockSpan, idle bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lastBlocks, t.idle
}
