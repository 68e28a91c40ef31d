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
	// The check for missing files visits blocks in rotation, because a node may have millions of
	// files. These constants limit the blocks checked per retention pass and at startup, for all
	// tenants together; each tenant checks at least one block.
	blocksPerRound = 64
	blocksAtStart  = 20_000
	// startCheckConcurrency limits how many tenants check their files concurrently at startup, and
	// thus how many threads block on the disk.
	startCheckConcurrency = 8
)

// An inventory keeps the manifest of a tenant's files up to date. When files go missing, it records
// their time range as a gap, to be repaired from other replicas. This file handles blocks;
// inventoryhead.go handles the WAL, the WBL and head chunks.
type inventory struct {
	t    *tenant
	path string

	// mu points to the tenant's damage.mu, so that the check for missing files never runs while a
	// corrupt block is being quarantined. It guards the fields below.
	mu *sync.Mutex
	manifest.Manifest
	loaded  bool
	dirty   bool         // whether the manifest has unsaved changes
	busy    bool         // whether the TSDB is opening or compacting, and may therefore remove files
	removed bool         // whether the tenant was deleted
	listed  [2]time.Time // modification times of the tenant directory and the archive at the last listing
	next    int          // index of the next block to check
}

func newInventory(t *tenant) *inventory {
	return &inventory{t: t, path: filepath.Join(t.d.cfg.ManifestDir, t.key.String()+manifestSuffix), mu: &t.damage.mu}
}

// load reads the manifest once. If there is no valid manifest, the existing files are assumed to be
// complete.
func (v *inventory) load() error {
	switch {
	case v.removed:
		return ErrUnknownTenant
	case v.loaded:
		return nil
	case !v.t.d.open.Load(): // DB.Open may still discard the manifests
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

// save writes the manifest if it has changed. It first fsyncs the directories of the listed files.
func (v *inventory) save() error {
	if !v.dirty {
		return nil
	}
	if hook := v.t.d.cfg.savingManifest; hook != nil {
		hook()
		defer hook()
	}
	if err := v.t.d.state.retrySave(); err != nil { // a recorded loss must be durable before the missing file leaves the manifest
		return err
	}
	for _, name := range []string{walName, wblName, ArchiveName, ""} {
		if err := durable.Sync(filepath.Join(v.t.dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("save manifest: %w", err)
		}
	}
	err := makeMissingDir(filepath.Dir(v.path))
	if err == nil {
		err = durable.WriteJSON(v.path, v.Manifest)
	}
	v.dirty = err != nil
	return err
}

// saveRemoval saves the manifest after entries were removed from it, so that their files may be
// deleted. Retention must also work on a full disk, so if saving fails, the manifest file is
// deleted until the next successful save.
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

// warn logs a failed manifest check without interrupting the caller. The next periodic retention
// pass repeats the check.
func (v *inventory) warn(err error) {
	if err != nil && !v.removed {
		v.t.d.cfg.Log.Warn("failed to update manifest, retrying", "tenant", v.t.key.Tenant, "err", err)
	}
}

// checkAtStart checks the tenant's blocks and reports whether the tenant may stay closed. If not,
// the head's files are checked when the TSDB opens.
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

// shareOfBlocks divides a budget of blocks to check among the tenants, and returns the number per
// tenant.
func (d *DB) shareOfBlocks(all int) int {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return max(all/max(len(d.tenants), 1), 1)
}

// check compares the manifest with the tenant's directory, and verifies the files of the given
// number of blocks. If an open TSDB has lost WAL or WBL files, check starts writing its head to
// blocks.
func (v *inventory) check(blocks int) error {
	v.mu.Lock()
	v.t.mu.Lock()
	gone := v.t.gone
	v.t.mu.Unlock()
	if gone || !v.loaded || v.busy { // a running compaction or TSDB startup checks the files itself when it ends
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

// checkBlocks checks the next n blocks for missing files. It also lists all block directories if
// the relist argument is set or the directories appear to have changed.
func (v *inventory) checkBlocks(n int, relist bool) error {
	var errs []error
	for range min(n, len(v.Blocks)) {
		v.next = (v.next + 1) % len(v.Blocks)
		b := v.Blocks[v.next]
		dir := v.dirOf(b)
		if name := b.MissingFile(dir); name != "" {
			relist = true
			if exists(dir) { // otherwise the block was archived or its entire directory is missing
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

// listBlocks adds new blocks to the manifest. It removes blocks that are missing from disk, and
// records that their time ranges have lost samples.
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
		// Skip an unreadable block here. The TSDB, a query or the shipper reports it.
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

// A blockFolder is a block's path relative to the tenant's directory. The place field is the parent
// directory ("" or ArchiveName), and the name field is the block's own directory.
type blockFolder struct{ place, name string }

// blockFolders returns the location of each block in the tenant directory dir. It reads the archive
// last, so that it cannot miss a block that is archived concurrently.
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

var errBlockDirMissing = errors.New("block directory is missing")

// loseBlocks records the time ranges of missing blocks as gaps that need repair. A single block is
// recorded as damaged, so that its gap also closes if the block is restored. Several blocks are
// recorded as merged gaps instead, because each damaged block costs a rewrite of the gap file and a
// separate comparison with the other replicas.
func (v *inventory) loseBlocks(missing []manifest.Block) error {
	switch len(missing) {
	case 0:
		return nil
	case 1:
		return v.t.quarantine(v.dirOf(missing[0]), missing[0].ID, errBlockDirMissing)
	}
	var gaps []Gap
	for _, b := range missing {
		gaps = AddGap(gaps, DamagedBlock{Block: b.ID, Gap: Gap{Mint: max(b.Mint, 0), Maxt: b.Maxt - 1}}.written())
	}
	if err := v.t.d.state.declareGap(v.t.key, gaps...); err != nil {
		return err
	}
	for _, b := range missing {
		v.t.stopReading(v.dirOf(b), b.ID)
	}
	v.t.d.cfg.Log.Error("blocks are missing, other replicas serve their time range", "tenant", v.t.key.Tenant, "blocks", len(missing),
		"directory", v.t.dir, "mint", gaps[0].Mint, "maxt", gaps[len(gaps)-1].Maxt)
	return nil
}

// find returns the manifest entry of a block. The caller holds mu.
func (v *inventory) find(id ulid.ULID) (b manifest.Block, ok bool) {
	if v.load() != nil {
		return b, false
	}
	if i := slices.IndexFunc(v.Blocks, func(b manifest.Block) bool { return b.ID == id }); i >= 0 {
		return v.Blocks[i], true
	}
	return b, false
}

// folderNotFound is called when a reader cannot find a block's directory. It records the block's
// samples as lost, unless the block was archived, expired or quarantined. The caller holds mu.
func (v *inventory) folderNotFound(id ulid.ULID) error {
	if _, listed := v.find(id); !listed {
		return nil
	}
	return v.listBlocks()
}

// addBlock adds a newly archived block to the manifest.
func (v *inventory) addBlock(span blockSpan) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if _, listed := v.find(span.id); !listed {
		b, err := manifest.ReadBlock(v.t.archive.path(span), span.id)
		if err != nil {
			return err
		}
		if err := v.load(); err != nil {
			return err
		}
		b.Archived = true
		v.Blocks, v.dirty = append(v.Blocks, b), true
	}
	return v.save()
}

// removeBlocks removes expired blocks from the manifest, and then calls the remove callback to
// delete their files.
func (v *inventory) removeBlocks(expired []blockSpan, remove func() error) error {
	if len(expired) == 0 {
		return nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.removeLocked(expired, remove)
}

func (v *inventory) removeLocked(expired []blockSpan, remove func() error) error {
	if err := v.load(); err != nil {
		return err
	}
	v.Blocks = slices.DeleteFunc(v.Blocks, func(b manifest.Block) bool {
		return slices.ContainsFunc(expired, func(e blockSpan) bool { return e.id == b.ID })
	})
	v.listed = [2]time.Time{} // make the next check list the directories again, to find any block that could not be deleted
	if err := v.saveRemoval(); err != nil {
		return err
	}
	return remove()
}

// expireArchived deletes the expired blocks of the archive.
func (v *inventory) expireArchived(expired func(blockSpan) bool) error {
	_, err := v.removeArchived(v.t.archive.filter(expired), func(blockSpan) bool { return false })
	return err
}

// removeArchived deletes the given blocks except the needed ones, and returns the deleted blocks. No block is
// quarantined, and no merge adds its output, between the calls of isNeeded and the deletion.
func (v *inventory) removeArchived(blocks []blockSpan, isNeeded func(blockSpan) bool) ([]blockSpan, error) {
	if len(blocks) == 0 {
		return nil, nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	old := slices.DeleteFunc(slices.Clone(blocks), isNeeded)
	if len(old) == 0 {
		return nil, nil
	}
	return old, v.removeLocked(old, func() error {
		defer v.t.disk.archiveShrank()
		return v.t.archive.remove(func(b blockSpan) bool { return slices.Contains(old, b) })
	})
}

// makeMissingDir recreates a directory that was deleted while the process was running.
func makeMissingDir(dir string) error {
	if exists(dir) {
		return nil
	}
	return durable.MakeDir(dir)
}
