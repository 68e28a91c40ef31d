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

// A DamagedBlock is in quarantine: its folder was renamed, and the time of its samples is a
// gap of this store. The gap stays if the folder is deleted, and ends if the block is put
// back whole, or if its samples were fetched from other replicas.
type DamagedBlock struct {
	Interval `json:"-"`
	Block    ulid.ULID `json:"block"`
	Cause    string    `json:"cause"`
	// Folder is where the block lies, in the tenant's directory.
	Folder string `json:"folder"`
	// Deleted says that the operator has deleted the folder.
	Deleted bool `json:"deleted,omitempty"`
	// Replaced says that its samples were fetched from other replicas, so that its time is no gap.
	Replaced bool `json:"replaced,omitempty"`
	// FetchedFrom says that what was written from that time on was fetched; 0: nothing was. The time of
	// a block that cannot be read at all is long, and is compared in parts, the newest first.
	FetchedFrom int64  `json:"fetched_from,omitempty"`
	Tenant      string `json:"-"`
}

// written is when the samples were written that are still missing: before the block was made, however
// old they are.
func (b DamagedBlock) written() Interval {
	g := b.Interval
	if g.Maxt = max(b.Maxt, int64(b.Block.Time())); b.FetchedFrom > 0 {
		g.Maxt = b.FetchedFrom - 1
	}
	return g
}

// filled notes that the samples of a time were fetched, but for what is left.
func (b DamagedBlock) filled(in Interval, left []Interval) DamagedBlock {
	missing := b.written()
	open := slices.ContainsFunc(left, func(l Interval) bool { _, ok := missing.part(l); return ok && !l.Fetched })
	switch {
	case b.Replaced || open || in.Maxt < missing.Maxt || in.Mint > missing.Maxt:
	case in.Mint <= missing.Mint:
		b.Replaced = true
	default:
		b.FetchedFrom = in.Mint
	}
	return b
}

// place is where the block was, and would be found again.
func (b DamagedBlock) place() string {
	before, _, _ := strings.Cut(b.Folder, blockdir.DamagedSuffix)
	return before
}

// damageChecks are a tenant's checks of blocks that could not be read.
type damageChecks struct {
	mu       sync.Mutex  // held while a block is judged and renamed
	running  atomic.Bool // a block is being read completely, in the background
	rescuing atomic.Bool // the head is being written to blocks, because its logs have lost files
}

// OpenFailed implements BlockOwner.
func (t *tenant) OpenFailed(dir string, err error) error {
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
			return nil // it was archived, removed or put into quarantine since it was listed
		}
		return t.quarantine(dir, id, errFolderMissing)
	}
	if _, damage := blockdir.Probe(dir, id); errors.Is(damage, blockdir.ErrDamaged) {
		return t.quarantine(dir, id, damage)
	}
	return err
}

// ReadFailed implements BlockOwner.
func (t *tenant) ReadFailed(dir string) {
	if !t.damage.running.CompareAndSwap(false, true) {
		return
	}
	check := func() {
		defer t.damage.running.Store(false)
		id := blockdir.IDOf(dir)
		if err := t.checkBlock(t.d.ctx, dir, id); err != nil && !errors.Is(err, blockdir.ErrDamaged) {
			t.d.cfg.Log.Warn("block could not be checked", "tenant", t.key.Tenant, "block", id.String(), "err", err)
		}
	}
	if !t.d.spawn(check) {
		t.damage.running.Store(false)
	}
}

// CheckBlock reads a block of key completely. If it is damaged, it is put into quarantine,
// and the error is ErrDamaged.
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
		return damage // another check was faster
	}
	return errors.Join(damage, t.quarantine(dir, id, damage))
}

// probeBlocks puts damaged blocks of the TSDB's directory into quarantine before the TSDB is
// opened: with one of them it would not open, or leave it out without a word.
func (t *tenant) probeBlocks() error {
	entries, err := os.ReadDir(t.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("look at the blocks: %w", err)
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

// probeLost looks at the blocks that the TSDB had and could not load again: if meta.json cannot
// be read or the folder is missing, it continues without the block.
func (t *tenant) probeLost(before, now []*promtsdb.Block) {
	for _, b := range before {
		if slices.Contains(now, b) {
			continue
		}
		var err error
		if exists(b.Dir()) {
			err = t.probe(b.Dir())
		} else {
			err = t.OpenFailed(b.Dir(), fs.ErrNotExist)
		}
		if err != nil {
			t.d.cfg.Log.Error("block is not read until the TSDB is opened again", "tenant", t.key.Tenant, "err", err)
		}
	}
}

// probeArchive is probeBlocks for the archive, before its blocks are given to another node.
func (t *tenant) probeArchive() error {
	for _, b := range t.archive.within(math.MinInt64, math.MaxInt64) {
		if err := t.probe(t.archive.path(b)); err != nil && !errors.Is(err, fs.ErrNotExist) { // it has expired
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

// quarantine takes a damaged block out of use. The caller holds damage.mu.
//
// After a crash before the rename, the next start finds the block in its place, and checks it
// again (see takeBack).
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
		return fmt.Errorf("put damaged block %s into quarantine: %w", id, err)
	}
	t.stopReading(dir, id)
	t.d.cfg.Log.Error("block is damaged and is not used: other replicas answer for its time", "tenant", t.key.Tenant, "block", id.String(),
		"cause", b.Cause, "folder", folder, "mint", b.Mint, "maxt", b.Maxt)
	if b.Deleted {
		return nil
	}
	return durable.Sync(filepath.Dir(dir))
}

// stopReading takes the block in dir off the lists of blocks that queries open.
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

// isDamaged says whether a block is in quarantine. The TSDB may have it open until its next
// cut.
func (t *tenant) isDamaged(id ulid.ULID) bool {
	return slices.ContainsFunc(t.d.state.damagedOf(t.key), func(b DamagedBlock) bool { return b.Block == id })
}

// reviewDamaged notes which damaged blocks the operator has deleted, and forgets those of them
// that the retention has passed.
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

// DamagedBlocks lists the damaged blocks of all tenants that lie on this disk. Folder is a
// whole path.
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

// takeBack ends the quarantine of blocks that lie in their place again and are whole.
func (t *tenant) takeBack(ctx context.Context) {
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
			t.d.cfg.Log.Error("block that was damaged is not used", "tenant", t.key.Tenant, "block", b.Block.String(), "err", err)
			continue
		}
		t.d.cfg.Log.Info("block that was damaged is whole again", "tenant", t.key.Tenant, "block", b.Block.String())
	}
}
