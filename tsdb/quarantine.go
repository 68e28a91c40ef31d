package tsdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// A DamagedBlock is a quarantined block: its directory has been renamed, and its time range is a
// gap, in which this store counts as missing samples. Deleting the directory does not close the
// gap. The gap closes when an intact block is restored or the samples are fetched from other
// replicas.
type DamagedBlock struct {
	Gap   `json:"-"`
	Block ulid.ULID `json:"block"`
	Cause string    `json:"cause"`
	// Folder is the block's quarantine directory, relative to the tenant's directory.
	Folder string `json:"folder"`
	// Deleted is true if the operator has deleted the quarantine directory.
	Deleted bool `json:"deleted,omitempty"`
	// Replaced is true if the block's samples were fetched from other replicas, so that its time
	// range no longer counts as missing samples.
	Replaced bool `json:"replaced,omitempty"`
	// FetchedFrom is the start of the part of the block's time range that has been fetched from other
	// replicas, or 0 if nothing has been fetched. A completely unreadable block has a long time range,
	// which is repaired in parts, newest first.
	FetchedFrom int64  `json:"fetched_from,omitempty"`
	Tenant      string `json:"-"`
}

// written returns the period during which the damaged block's unrepaired samples were
// ingested. It extends to the block's creation time, because old samples may have arrived late.
func (b DamagedBlock) written() Gap {
	g := b.Gap
	g.Maxt = max(b.Maxt, int64(b.Block.Time()))
	if b.FetchedFrom > 0 {
		g.Maxt = b.FetchedFrom - 1
	}
	return g
}

// filled returns the damaged block's record updated for a repair. The repair fetched the
// samples of the given interval, except for the listed time ranges that are still incomplete.
func (b DamagedBlock) filled(in Gap, left []Gap) DamagedBlock {
	missing := b.written()
	open := slices.ContainsFunc(left, func(l Gap) bool { _, ok := missing.part(l); return ok && !l.Fetched })
	switch {
	case b.Replaced || open || in.Maxt < missing.Maxt || in.Mint > missing.Maxt:
	case in.Mint <= missing.Mint:
		b.Replaced = true
	default:
		b.FetchedFrom = in.Mint
	}
	return b
}

// place returns the damaged block's original directory, to which an operator may restore
// it.
func (b DamagedBlock) place() string {
	before, _, _ := strings.Cut(b.Folder, blockdir.DamagedSuffix)
	return before
}

// damageChecks holds the state of a tenant's checks of unreadable blocks.
type damageChecks struct {
	mu       sync.Mutex  // held while a block is checked and quarantined
	running  atomic.Bool // whether a block is being verified in the background
	rescuing atomic.Bool // whether the head is being compacted because WAL or WBL files were lost
}

// openFailed handles a block that cannot be opened for a query. It returns the error that fails the query, or nil to
// skip the block.
func (t *tenant) openFailed(dir string, err error) error {
	if errors.Is(err, ErrManyBlocks) || errors.Is(err, ErrNotReady) {
		return err
	}
	t.damage.mu.Lock()
	defer t.damage.mu.Unlock()
	id := blockdir.IDOf(dir)
	if !exists(dir) {
		if err := t.files.folderNotFound(id); err != nil {
			return err
		}
		if b, listed := t.archive.find(id); !listed || t.archive.path(b) != dir {
			return nil // the block was archived, removed or quarantined after it was listed
		}
		return t.quarantine(dir, id, errBlockDirMissing)
	}
	if _, damage := blockdir.Probe(dir, id); errors.Is(damage, blockdir.ErrDamaged) {
		return t.quarantine(dir, id, damage)
	}
	return err
}

// readFailed handles an open block with data that cannot be decoded. It does not block, and may be called many times.
func (t *tenant) readFailed(dir string) {
	if !t.damage.running.CompareAndSwap(false, true) {
		return
	}
	check := func() {
		defer t.damage.running.Store(false)
		id := blockdir.IDOf(dir)
		if err := t.checkBlock(t.d.ctx, dir, id); err != nil && !errors.Is(err, blockdir.ErrDamaged) {
			t.d.cfg.Log.Warn("failed to verify block", "tenant", t.key.Tenant, "block", id.String(), "err", err)
		}
	}
	if !t.d.spawn(check) {
		t.damage.running.Store(false)
	}
}

// CheckBlock verifies a block of the tenant by reading all of it. A damaged block is quarantined,
// and the error is then blockdir.ErrDamaged.
func (d *DB) CheckBlock(ctx context.Context, key Key, id ulid.ULID) error {
	t, err := d.findAny(key)
	if err != nil {
		return fmt.Errorf("check block %s: %w", id, err)
	}
	dir := filepath.Join(t.dir, id.String())
	if b, ok := t.archive.find(id); ok {
		dir = t.archive.path(b)
	}
	if err := t.checkBlock(ctx, dir, id); err != nil {
		return fmt.Errorf("check block %s: %w", id, err)
	}
	return nil
}

func (t *tenant) checkBlock(ctx context.Context, dir string, id ulid.ULID) error {
	_, damage := blockdir.Check(ctx, dir, id)
	if !errors.Is(damage, blockdir.ErrDamaged) {
		return damage
	}
	t.damage.mu.Lock()
	defer t.damage.mu.Unlock()
	if !exists(dir) {
		return damage // a concurrent check has already quarantined the block
	}
	return errors.Join(damage, t.quarantine(dir, id, damage))
}

// probeBlocks quarantines damaged blocks in the TSDB's directory before the TSDB is opened. The
// TSDB would otherwise fail to open, or silently skip such a block.
func (t *tenant) probeBlocks() error {
	entries, err := os.ReadDir(t.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list blocks: %w", err)
	}
	for _, entry := range entries {
		if _, err := ulid.ParseStrict(entry.Name()); err == nil && entry.IsDir() {
			if err := t.probe(filepath.Join(t.dir, entry.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}

// probeLost checks the blocks that disappeared from the TSDB in a reload. If meta.json is
// unreadable or the directory is missing, the TSDB continues without the block.
func (t *tenant) probeLost(before, now []*promtsdb.Block) {
	for _, b := range before {
		if slices.Contains(now, b) {
			continue
		}
		var err error
		if exists(b.Dir()) {
			err = t.probe(b.Dir())
		} else {
			err = t.openFailed(b.Dir(), fs.ErrNotExist)
		}
		if err != nil {
			t.d.cfg.Log.Error("failed to reload block, skipping it until the TSDB is reopened", "tenant", t.key.Tenant, "err", err)
		}
	}
}

// probeArchive quarantines damaged blocks in the archive, before the blocks are handed over to
// another node.
func (t *tenant) probeArchive() error {
	for _, b := range t.archive.within(math.MinInt64, math.MaxInt64) {
		if err := t.probe(t.archive.path(b)); err != nil && !errors.Is(err, fs.ErrNotExist) { // a missing block has just expired
			return err
		}
	}
	return nil
}

func (t *tenant) probe(dir string) error {
	t.damage.mu.Lock()
	defer t.damage.mu.Unlock()
	id := blockdir.IDOf(dir)
	_, err := blockdir.Probe(dir, id)
	if errors.Is(err, blockdir.ErrDamaged) {
		err = t.quarantine(dir, id, err)
	}
	if err != nil {
		return fmt.Errorf("block %s: %w", id, err)
	}
	return nil
}

// quarantine takes a damaged block out of service. The caller holds damage.mu.
//
// After a crash before the rename, the next start finds the block in its original directory and
// checks it again (see checkRestored).
func (t *tenant) quarantine(dir string, id ulid.ULID, cause error) error {
	b := DamagedBlock{Block: id, Cause: blockdir.CauseOf(cause), Deleted: !exists(dir)}
	if listed, ok := t.files.find(id); ok {
		b.Mint, b.Maxt = listed.Mint, listed.Maxt-1
	} else {
		b.Mint, b.Maxt = blockdir.DamagedTimes(dir, id)
	}
	folder, err := blockdir.DamagedFolder(dir)
	if err == nil {
		b.Folder, err = filepath.Rel(t.dir, folder)
	}
	if err == nil {
		err = t.d.state.changeDamaged(t.key, func(all []DamagedBlock) []DamagedBlock {
			b.Noticed = t.d.state.notice()
			return append(without(all, id), b)
		})
	}
	if err == nil {
		err = os.Rename(dir, folder)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("quarantine damaged block %s: %w", id, err)
	}
	t.stopReading(dir, id)
	t.d.cfg.Log.Error("damaged block quarantined, other replicas serve its time range", "tenant", t.key.Tenant, "block", id.String(),
		"cause", b.Cause, "folder", folder, "mint", b.Mint, "maxt", b.Maxt)
	if b.Deleted {
		return nil
	}
	return durable.Sync(filepath.Dir(dir))
}

// stopReading removes the block in dir from the lists of blocks that queries open.
func (t *tenant) stopReading(dir string, id ulid.ULID) {
	t.archive.forget(id)
	t.mu.Lock()
	t.lastBlocks = slices.DeleteFunc(slices.Clone(t.lastBlocks), func(o blockSpan) bool { return o.id == id })
	t.mu.Unlock()
	t.d.cfg.Blocks.Drop(dir)
}

func without(all []DamagedBlock, id ulid.ULID) []DamagedBlock {
	return slices.DeleteFunc(all, func(b DamagedBlock) bool { return b.Block == id })
}

// isDamaged reports whether a block is quarantined. The TSDB may keep such a block open until its
// next compaction.
func (t *tenant) isDamaged(id ulid.ULID) bool {
	return slices.ContainsFunc(t.d.state.damagedOf(t.key), func(b DamagedBlock) bool { return b.Block == id })
}

// reviewDamaged records which quarantined blocks the operator has deleted, and forgets deleted
// blocks that are past the retention.
func (t *tenant) reviewDamaged() error {
	t.mu.Lock()
	keep := t.settings.Retention
	t.mu.Unlock()
	end := t.d.cfg.DeletionTime().Add(-keep).UnixMilli()
	review := func(all []DamagedBlock) (left []DamagedBlock) {
		for _, b := range all {
			b.Deleted = !exists(filepath.Join(t.dir, b.Folder))
			if !b.Deleted || keep <= 0 || b.Maxt >= end {
				left = append(left, b)
			}
		}
		return left
	}
	if all := t.d.state.damagedOf(t.key); slices.Equal(all, review(all)) {
		return nil
	}
	return t.d.state.changeDamaged(t.key, review)
}

// DamagedBlocks returns the quarantined blocks of all tenants that are still on disk. In the
// result, Folder is a full path.
func (d *DB) DamagedBlocks() (out []DamagedBlock) {
	for _, key := range d.state.withDamage() {
		t, err := d.findAny(key)
		if err != nil {
			continue
		}
		for _, b := range d.state.damagedOf(key) {
			if !b.Deleted {
				b.Tenant, b.Folder = t.key.Tenant, filepath.Join(t.dir, b.Folder)
				out = append(out, b)
			}
		}
	}
	return out
}

// checkRestored ends the quarantine of blocks that were restored to their original directory and pass
// verification.
func (t *tenant) checkRestored(ctx context.Context) {
	for _, b := range t.d.state.damagedOf(t.key) {
		dir := filepath.Join(t.dir, b.place())
		if !exists(dir) {
			continue
		}
		err := t.checkBlock(ctx, dir, b.Block)
		if err == nil {
			err = t.d.state.changeDamaged(t.key, func(all []DamagedBlock) []DamagedBlock { return without(all, b.Block) })
		}
		if err != nil {
			t.d.cfg.Log.Error("restored block failed verification and stays quarantined", "tenant", t.key.Tenant, "block", b.Block.String(), "err", err)
			continue
		}
		t.d.cfg.Log.Info("restored block verified and back in use", "tenant", t.key.Tenant, "block", b.Block.String())
	}
}
