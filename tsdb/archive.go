package tsdb

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// An archive holds the older blocks of a tenant, in <tenant>/archive/<ulid>.<mint>.<maxt>/. The
// TSDB keeps every block in the tenant's own directory open, at a cost of two file descriptors and
// two memory maps each. Archived blocks are opened only while their time range is queried.
//
// A block is archived with a single rename, so after a crash it is in exactly one of the two
// places. The directory name contains the time range, so that startup need not read every
// meta.json.
//
//	<ulid>.<mint>.<maxt>          a block; times in Unix milliseconds, maxt is exclusive
//	<ulid>.<mint>.<maxt>.gone     a block being removed; the next start finishes the removal
//	<ulid>.<mint>.<maxt>.damaged  see blockdir.DamagedSuffix
type archive struct {
	dir   string
	cache *BlockCache
	owner *tenant

	fetched fetchedSamples
	// opening is held for reading while a query lists and opens blocks.
	opening sync.RWMutex

	mu     sync.RWMutex
	loaded bool
	blocks []blockSpan // archived blocks, sorted by maximum time
	// newest holds the timestamp of the newest sample of the out-of-order blocks that this
	// process wrote; see openReads.wroteLate.
	newest map[ulid.ULID]int64
}

// ArchiveName is the name of the subdirectory that holds a tenant's archived blocks.
const ArchiveName = "archive"

// A blockSpan identifies a block and the time range [mint, maxt) of its samples.
type blockSpan struct {
	id         ulid.ULID
	mint, maxt int64
}

func (b blockSpan) name() string {
	return b.id.String() + "." + strconv.FormatInt(b.mint, 10) + "." + strconv.FormatInt(b.maxt, 10)
}

func (b blockSpan) overlaps(mint, maxt int64) bool { return b.mint <= maxt && mint < b.maxt }

// parseSpan parses the directory name of an archived block.
func parseSpan(name string) (b blockSpan, ok bool) {
	parts := strings.Split(name, ".")
	if len(parts) != 3 {
		return b, false
	}
	var errs [3]error
	b.id, errs[0] = ulid.ParseStrict(parts[0])
	b.mint, errs[1] = strconv.ParseInt(parts[1], 10, 64)
	b.maxt, errs[2] = strconv.ParseInt(parts[2], 10, 64)
	return b, errors.Join(errs[:]...) == nil
}

func newArchive(tenantDir string, cache *BlockCache, owner *tenant) *archive {
	return &archive{dir: filepath.Join(tenantDir, ArchiveName), cache: cache, owner: owner, newest: map[ulid.ULID]int64{}}
}

func (a *archive) path(b blockSpan) string { return a.dir + string(filepath.Separator) + b.name() }

// load lists the archived blocks and finishes interrupted removals. After the first success it does
// nothing.
func (a *archive) load() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.loaded {
		return nil
	}
	entries, err := finishRemovals(a.dir, "*"+durable.RemovedSuffix)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list archived blocks: %w", err)
	}
	var blocks []blockSpan
	for _, entry := range entries {
		if b, ok := parseSpan(entry.Name()); ok && entry.IsDir() {
			blocks = append(blocks, b)
		}
	}
	a.blocks, a.loaded = slices.Clip(blocks), true
	a.sort()
	return nil
}

func (a *archive) sort() {
	slices.SortFunc(a.blocks, func(x, y blockSpan) int { return cmp.Or(cmp.Compare(x.maxt, y.maxt), x.id.Compare(y.id)) })
}

// add moves a finished block into the archive. Running queries of the block are not affected.
func (a *archive) add(dir string, b blockSpan) error {
	if _, err := os.Stat(a.dir); errors.Is(err, fs.ErrNotExist) {
		if err := durable.MakeDir(a.dir); err != nil {
			return err
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := os.Rename(dir, a.path(b)); err != nil {
		return fmt.Errorf("archive block %s: %w", b.id, err)
	}
	a.blocks = append(a.blocks, b)
	a.sort()
	return nil
}

// filter returns the blocks that match keep.
func (a *archive) filter(keep func(blockSpan) bool) (found []blockSpan) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	for _, b := range a.blocks {
		if keep(b) {
			found = append(found, b)
		}
	}
	return found
}

// remove deletes the expired blocks.
func (a *archive) remove(expired func(blockSpan) bool) error {
	var gone []blockSpan
	var errs []error
	a.mu.Lock()
	a.blocks = slices.DeleteFunc(a.blocks, func(b blockSpan) bool {
		if !expired(b) {
			return false
		}
		dir := a.path(b)
		if err := os.Rename(dir, dir+durable.RemovedSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
			return false
		}
		gone = append(gone, b)
		delete(a.newest, b.id)
		return true
	})
	a.mu.Unlock()
	for _, b := range gone {
		dir := a.path(b)
		a.cache.Drop(dir)
		errs = append(errs, os.RemoveAll(dir+durable.RemovedSuffix))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("remove archived blocks: %w", err)
	}
	return nil
}

// size returns the number of archived blocks and their minimum time, which is math.MaxInt64 if the
// archive is empty.
func (a *archive) size() (n int, minTime int64) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	minTime = math.MaxInt64
	for _, b := range a.blocks {
		minTime = min(minTime, b.mint)
	}
	return len(a.blocks), minTime
}

// within lists the blocks with samples in [mint, maxt].
func (a *archive) within(mint, maxt int64) (found []blockSpan) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	from, _ := slices.BinarySearchFunc(a.blocks, mint, func(b blockSpan, t int64) int {
		if b.maxt <= t {
			return -1
		}
		return 1
	})
	for _, b := range a.blocks[from:] {
		if b.overlaps(mint, maxt) {
			found = append(found, b)
		}
	}
	return found
}

func (a *archive) find(id ulid.ULID) (b blockSpan, ok bool) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	if i := slices.IndexFunc(a.blocks, func(b blockSpan) bool { return b.id == id }); i >= 0 {
		return a.blocks[i], true
	}
	return b, false
}

func (a *archive) hasAll(blocks []blockSpan) bool {
	return len(a.filter(func(b blockSpan) bool { return slices.Contains(blocks, b) })) == len(blocks)
}

// forget removes a block from the in-memory list without deleting its files.
func (a *archive) forget(id ulid.ULID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.blocks = slices.DeleteFunc(a.blocks, func(b blockSpan) bool { return b.id == id })
	delete(a.newest, id)
}

// setNewest records that an archived block has no sample after the given time.
func (a *archive) setNewest(id ulid.ULID, newest int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.newest[id] = newest
}

// open opens a querier for each block with samples in [mint, maxt].
func (a *archive) open(mint, maxt int64) ([]storage.ChunkQuerier, error) {
	a.opening.RLock()
	defer a.opening.RUnlock()
	blocks := a.within(mint, maxt)
	a.mu.RLock()
	blocks = slices.DeleteFunc(blocks, func(b blockSpan) bool { newest, ok := a.newest[b.id]; return ok && newest < mint })
	a.mu.RUnlock()
	return openEach(a.cache, blocks, a.path, mint, maxt, a.owner)
}

// awaitOpening waits for the queries that may have listed a replaced block without its replacement.
func (a *archive) awaitOpening() {
	a.opening.Lock()
	a.opening.Unlock() //nolint:staticcheck // acquiring the lock is the wait
}

// addedSpace is the free disk space, in bytes, that AddBlock requires. A block's chunk files are
// preallocated at their full size.
const addedSpace = 2 * blockSegment

// AddBlock adds a block of samples from another node to the tenant's archive. The TSDB does not see
// the archive, so the head and the WAL are unchanged. The callback writes all files except
// meta.json into an empty directory and returns the block's metadata. A block without samples is
// discarded, and so are the samples of final deletions.
//
// Until the block is complete, its directory name marks it for removal, so that the next start
// deletes it after a crash.
func (d *DB) AddBlock(key Key, write func(dir string) (promtsdb.BlockMeta, error)) error {
	t, err := d.findAny(key)
	if err != nil {
		return fmt.Errorf("add a block: %w", err)
	}
	if err := d.cfg.probeDisk(t.dir, max(d.cfg.MinFree, 0)+addedSpace); err != nil {
		return err
	}
	if err := t.archive.load(); err != nil {
		return err
	}
	id := ulid.Make()
	dir := filepath.Join(t.archive.dir, id.String()+".new"+durable.RemovedSuffix)
	meta, err := blockdir.Write(dir, id, write)
	if err == nil && meta.Stats.NumSamples > 0 {
		dir, meta = d.packAdded(dir, meta)
	}
	t.erasure.adding.RLock()
	defer t.erasure.adding.RUnlock()
	kept := meta.Stats.NumSamples > 0
	if err == nil && kept {
		kept, err = t.eraseAdded(dir, meta)
	}
	if err == nil && kept {
		err = t.archive.fetched.addBlock(dir, spanOf(meta), d.cfg.oldestInHead(), d.cfg.maxFetched())
	}
	if err == nil && kept {
		err = t.archive.add(dir, spanOf(meta))
	}
	if err == nil && kept {
		err = t.listArchived(spanOf(meta))
	}
	if errors.Is(err, errArchiveSync) { // a retry would find the samples, and take them for durable
		err = errors.Join(err, t.archive.remove(func(b blockSpan) bool { return b.id == meta.ULID }))
	}
	if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
		return fmt.Errorf("add a block to %s: %w", key, err)
	}
	return nil
}

// BlocksIn lists the finished blocks in a tenant's directory and its archive, sorted by ULID. It
// skips other entries and treats a missing directory as empty. Unreadable blocks are reported in
// the error, and the readable blocks are still returned.
func BlocksIn(dir string) ([]blockdir.Block, error) {
	return SelectBlocks(dir, func(ulid.ULID) bool { return true })
}

// SelectBlocks is like BlocksIn, but reads and returns only the blocks for which want returns true.
func SelectBlocks(dir string, want func(ulid.ULID) bool) ([]blockdir.Block, error) {
	return selectBlocks(dir, archivedID, want)
}

// BlocksWithin is like BlocksIn, but returns only the blocks that overlap [mint, maxt].
func BlocksWithin(dir string, mint, maxt int64) ([]blockdir.Block, error) {
	within := func(name string) (ulid.ULID, error) { // an archived block's name has its time range
		if b, ok := parseSpan(name); ok && b.overlaps(mint, maxt) {
			return b.id, nil
		}
		return ulid.ULID{}, ulid.ErrDataSize
	}
	all, err := selectBlocks(dir, within, func(ulid.ULID) bool { return true })
	return slices.DeleteFunc(all, func(b blockdir.Block) bool { return !spanOf(b.BlockMeta).overlaps(mint, maxt) }), err
}

func selectBlocks(dir string, parseArchived func(name string) (ulid.ULID, error), want func(ulid.ULID) bool) ([]blockdir.Block, error) {
	// List the archive last, so that a block that is archived concurrently is found twice rather
	// than missed.
	plain, err := blockdir.List(dir, ulid.ParseStrict, want)
	out, errArchive := blockdir.List(filepath.Join(dir, ArchiveName), parseArchived, want)
	for _, b := range plain {
		if !slices.ContainsFunc(out, func(a blockdir.Block) bool { return a.ULID == b.ULID }) {
			out = append(out, b)
		}
	}
	slices.SortFunc(out, func(a, b blockdir.Block) int { return a.ULID.Compare(b.ULID) })
	return out, errors.Join(err, errArchive)
}

func archivedID(name string) (ulid.ULID, error) {
	if b, ok := parseSpan(name); ok {
		return b.id, nil
	}
	return ulid.ULID{}, ulid.ErrDataSize
}

var errArchiveSync = errors.New("fsync the archive")

// listArchived adds a new block of the archive to the manifest, once the block would survive a power cut.
func (t *tenant) listArchived(b blockSpan) error {
	if err := t.d.cfg.syncArchive(t.archive.dir); err != nil {
		return fmt.Errorf("%w: %w", errArchiveSync, err)
	}
	return t.files.addBlock(b)
}
