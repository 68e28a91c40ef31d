package tsdb

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/manifest"
)

const (
	manifestSuffix = ".json"
	// The files inside blocks are checked in rotation, because a node may have millions. These are
	// the numbers of blocks for all tenants together; each tenant checks at least one block.
	blocksPerRound = 64
	blocksAtStart  = 20_000
	// startCheckConcurrency bounds the tenants, and so the threads, that wait for the disk at a start.
	startCheckConcurrency = 8
)

// An inventory keeps a tenant's manifest up to date, and turns missing files into gaps. This file
// has the part for blocks, and inventoryhead.go the part for the WAL, the WBL and head chunks.
type inventory struct {
	t    *tenant
	path string

	// mu is the tenant's damage.mu, so that no check overlaps a quarantine. It guards the rest.
	mu *sync.Mutex
	manifest.Manifest
	loaded  bool
	dirty   bool         // the manifest differs from its file
	busy    bool         // the TSDB is being opened or cut, and removes files
	removed bool         // the tenant was deleted
	listed  [2]time.Time // modification times of the directory and the archive at the last listing
	next    int          // the block whose files are checked next
}

func newInventory(t *tenant) *inventory {
	return &inventory{t: t, path: filepath.Join(t.d.cfg.ManifestDir, t.key.String()+manifestSuffix), mu: &t.damage.mu}
}

// load reads the manifest once. Without a valid one, the files that exist now are taken as complete.
func (v *inventory) load() error {
	switch {
	case v.removed:
		return ErrUnknownTenant
	case v.loaded:
		return nil
	case !v.t.d.open.Load(): // Open may still discard the manifests
		return errNotOpen
	}
	content, err := os.ReadFile(v.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read manifest: %w", err)
	}
	if err == nil {
		if err = json.Unmarshal(content, &v.Manifest); err != nil {
			v.t.d.cfg.Log.Warn("invalid manifest, rebuilding it from the tenant's files", "file", v.path, "err", err)
		}
	}
	if err != nil {
		v.Manifest, v.dirty = manifest.Manifest{Head: v.t.unlistedHead()}, true
	}
	v.loaded = true
	return nil
}

// save writes a changed manifest, after the names of the files that it lists are durable.
func (v *inventory) save() error {
	if !v.dirty {
		return nil
	}
	if hook := v.t.d.cfg.savingManifest; hook != nil {
		hook()
		defer hook()
	}
	if err := v.t.d.state.retrySave(); err != nil { // a gap may replace an entry
		return err
	}
	for _, name := range []string{walName, wblName, ArchiveName, ""} {
		if err := durable.Sync(filepath.Join(v.t.dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("save manifest: %w", err)
		}
	}
	err := errors.Join(makeMissingDir(filepath.Dir(v.path)), durable.WriteJSON(v.path, v.Manifest))
	v.dirty = err != nil
	return err
}

// saveRemoval saves a manifest that has lost entries, so that their files may be removed. Retention
// must also work on a full disk, so it falls back on removing the manifest's file until the next save.
func (v *inventory) saveRemoval() error {
	v.dirty = true
	if v.save() == nil {
		return nil
	}
	return v.removeFile()
}

func (v *inventory) removeFile() error {
	err := os.Remove(v.path)
	if err == nil {
		err = durable.Sync(filepath.Dir(v.path))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove manifest: %w", err)
	}
	return nil
}

// remove deletes the manifest before the directory of a deleted tenant is removed.
func (v *inventory) remove() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.loaded, v.removed = false, true
	return v.removeFile()
}

// warn logs the error of a check whose caller continues. The next retention round repeats the check.
func (v *inventory) warn(err error) {
	if err != nil && !v.removed {
		v.t.d.cfg.Log.Warn("manifest not updated, retrying", "tenant", v.t.key.Tenant, "err", err)
	}
}

// checkAtStart checks the blocks, and reports whether the tenant may stay closed. Otherwise the
// opening checks the head's files.
func (v *inventory) checkAtStart() (mayStayClosed bool) {
	d := v.t.d
	d.checkSlots <- struct{}{}
	defer func() { <-d.checkSlots }()
	blocks := d.shareOfBlocks(blocksAtStart)
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.load() != nil || v.busy || v.checkBlocks(blocks, true) != nil || v.Head != nil {
		return false
	}
	v.warn(v.save())
	return true
}

// shareOfBlocks returns each tenant's part of a number of blocks to check.
func (d *DB) shareOfBlocks(all int) int {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return max(all/max(len(d.tenants), 1), 1)
}

// check compares the manifest with the tenant's directory, including the files of a number of blocks.
// If an open TSDB has lost a log, check begins to rescue its head.
func (v *inventory) check(blocks int) error {
	v.mu.Lock()
	v.t.mu.Lock()
	gone := v.t.gone
	v.t.mu.Unlock()
	if gone || !v.loaded || v.busy { // a cut or an opening ends with its own check
		v.mu.Unlock()
		return nil
	}
	err := errors.Join(v.checkBlocks(blocks, false), v.checkHead(), v.save())
	lost := v.Lost.Logs() && v.Head != nil
	v.mu.Unlock()
	if lost {
		v.t.rescue()
	}
	return err
}

// checkBlocks checks the files of the next n blocks. It lists the folders of all blocks if relist is
// set, or if there is a sign of a change.
func (v *inventory) checkBlocks(n int, relist bool) error {
	var errs []error
	for range min(n, len(v.Blocks)) {
		v.next = (v.next + 1) % len(v.Blocks)
		b := v.Blocks[v.next]
		dir := v.dirOf(b)
		if name := b.MissingFile(dir); name != "" {
			relist = true
			if exists(dir) { // else it was archived, or is missing as a whole
				errs = append(errs, v.t.quarantine(dir, b.ID, fmt.Errorf("%s is missing", name)))
			}
		}
	}
	var modified [2]time.Time
	for i, dir := range []string{v.t.dir, v.t.archive.dir} {
		if info, err := os.Stat(dir); err == nil {
			modified[i] = info.ModTime()
		}
	}
	if relist || modified != v.listed {
		v.listed = modified
		if err := v.listBlocks(); err != nil {
			v.listed = [2]time.Time{}
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func (v *inventory) dirOf(b manifest.Block) string {
	if b.Archived {
		return v.t.archive.path(blockSpan{b.ID, b.Mint, b.Maxt})
	}
	return filepath.Join(v.t.dir, b.ID.String())
}

// listBlocks adds new blocks to the manifest, and replaces the entries of missing blocks by gaps.
func (v *inventory) listBlocks() error {
	folders, err := blockFolders(v.t.dir)
	if err != nil {
		return err
	}
	kept := make([]manifest.Block, 0, len(folders))
	var missing []manifest.Block
	for _, b := range v.Blocks {
		folder, found := folders[b.ID]
		delete(folders, b.ID)
		if found {
			b.Archived = folder.place == ArchiveName
			kept = append(kept, b)
		} else if !v.t.isDamaged(b.ID) {
			missing = append(missing, b)
		}
	}
	for id, folder := range folders {
		// The TSDB, a query or the shipper reports a block that cannot be read.
		if b, err := manifest.ReadBlock(filepath.Join(v.t.dir, folder.place, folder.name), id); err == nil {
			b.Archived = folder.place == ArchiveName
			kept = append(kept, b)
		}
	}
	if err := v.loseBlocks(missing); err != nil {
		return err
	}
	if !slices.Equal(kept, v.Blocks) {
		v.Blocks, v.dirty = kept, true
	}
	return nil
}

// A blockFolder is the path <place>/<name> in a tenant's directory.
type blockFolder struct{ place, name string }

// blockFolders returns the folder of each block in the tenant's directory dir. It reads the archive
// last, so that it cannot miss a block that is archived meanwhile.
func blockFolders(dir string) (map[ulid.ULID]blockFolder, error) {
	folders := map[ulid.ULID]blockFolder{}
	for _, place := range []string{"", ArchiveName} {
		entries, err := os.ReadDir(filepath.Join(dir, place))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("list blocks: %w", err)
		}
		parse := ulid.ParseStrict
		if place == ArchiveName {
			parse = archivedID
		}
		for _, entry := range entries {
			if id, err := parse(entry.Name()); err == nil && entry.IsDir() {
				folders[id] = blockFolder{place, entry.Name()}
			}
		}
	}
	return folders, nil
}

var errFolderMissing = errors.New("its folder is missing")

// loseBlocks declares the gaps of missing blocks. A single block is recorded as damaged, so that its
// gap also ends if it is put back. Several blocks become merged gaps, because the record of gaps is
// rewritten for each damaged block, and each such block is compared with the other replicas separately.
func (v *inventory) loseBlocks(missing []manifest.Block) error {
	switch len(missing) {
	case 0:
		return nil
	case 1:
		return v.t.quarantine(v.dirOf(missing[0]), missing[0].ID, errFolderMissing)
	}
	var gaps []Interval
	for _, b := range missing {
		gaps = AddGap(gaps, DamagedBlock{Block: b.ID, Interval: Interval{Mint: max(b.Mint, 0), Maxt: b.Maxt - 1}}.written())
	}
	if err := v.t.d.state.declareGap(v.t.key, gaps...); err != nil {
		return err
	}
	for _, b := range missing {
		v.t.stopReading(v.dirOf(b), b.ID)
	}
	v.t.d.cfg.Log.Error("blocks are missing; other replicas answer for their time", "tenant", v.t.key.Tenant, "blocks", len(missing),
		"directory", v.t.dir, "mint", gaps[0].Mint, "maxt", gaps[len(gaps)-1].Maxt)
	return nil
}

// find returns the entry of a block. The caller holds mu.
func (v *inventory) find(id ulid.ULID) (b manifest.Block, ok bool) {
	if v.load() != nil {
		return b, false
	}
	if i := slices.IndexFunc(v.Blocks, func(b manifest.Block) bool { return b.ID == id }); i >= 0 {
		return v.Blocks[i], true
	}
	return b, false
}

// folderNotFound is for readers that miss a block's folder. It declares a gap unless the block was
// archived, expired or put into quarantine. The caller holds mu.
func (v *inventory) folderNotFound(id ulid.ULID) error {
	if _, listed := v.find(id); !listed {
		return nil
	}
	return v.listBlocks()
}

// addBlock lists a block that was written to the archive.
func (v *inventory) addBlock(span blockSpan) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if _, listed := v.find(span.id); !listed {
		b, err := manifest.ReadBlock(v.t.archive.path(span), span.id)
		if err := errors.Join(err, v.load()); err != nil {
			return err
		}
		b.Archived = true
		v.Blocks, v.dirty = append(v.Blocks, b), true
	}
	return v.save()
}

// removeBlocks takes expired blocks off the manifest, and then calls remove to delete them.
func (v *inventory) removeBlocks(expired []blockSpan, remove func() error) error {
	if len(expired) == 0 {
		return nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if err := v.load(); err != nil {
		return err
	}
	v.Blocks = slices.DeleteFunc(v.Blocks, func(b manifest.Block) bool {
		return slices.ContainsFunc(expired, func(e blockSpan) bool { return e.id == b.ID })
	})
	v.listed = [2]time.Time{} // the next check lists a block again that could not be removed
	if err := v.saveRemoval(); err != nil {
		return err
	}
	return remove()
}

// expireArchived deletes the expired blocks of the archive.
func (v *inventory) expireArchived(expired func(blockSpan) bool) error {
	old := v.t.archive.filter(expired)
	return v.removeBlocks(old, func() error {
		return v.t.archive.remove(func(b blockSpan) bool { return slices.Contains(old, b) })
	})
}

// makeMissingDir makes a directory again that was deleted while the process runs.
func makeMissingDir(dir string) error {
	if exists(dir) {
		return nil
	}
	return durable.MakeDir(dir)
}
