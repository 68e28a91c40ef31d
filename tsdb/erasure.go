package tsdb

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/erase"
	"github.com/muster-metrics/muster/tsdb/torn"
)

// erasedName is the file that maps the ID of each erased deletion to the revision at which it became final.
// Without the file, the tenant's files are searched again.
const erasedName = "erased.json"

// ErasureWait is an error that names the ordinary event for which an erasure waits.
type ErasureWait string

func (w ErasureWait) Error() string { return string(w) }

// The events for which an erasure waits.
const (
	WaitOpen    ErasureWait = "waiting for the tenant to open"
	WaitHead    ErasureWait = "waiting for head compactions to truncate the WAL"
	WaitJournal ErasureWait = "waiting for a checkpoint of the journal"
	WaitBlocks  ErasureWait = "rewriting blocks"
	WaitArchive ErasureWait = "waiting for a head compaction to release the newest blocks"
	WaitUpload  ErasureWait = "waiting for the upload of a block"
	WaitSpace   ErasureWait = "too little disk space to rewrite a block: free disk space"
	WaitDamaged ErasureWait = "a damaged block may have deleted samples: remove its directory after the repair"
)

// An Eraser removes the samples and labels of final deletions from disk.
//
// Neither appends nor AddBlock store such samples, so each deletion is erased once. The head's files are not
// rewritten: scheduled compactions truncate them, and they are removed if the head is empty. Blocks that are cut
// afterwards are clean. Each earlier block is inspected once, and replaced if necessary.
type Eraser struct {
	DB *DB
	// Adopted returns an error while a tenant has blocks outside the DB. It may be nil.
	Adopted func(Key) error
}

// tenantErasure is a tenant's state of erasure. Only Eraser.Erase uses the field running.
type tenantErasure struct {
	erased  atomic.Pointer[map[uint64]uint64] // content of erasedName; nil before the first call of Eraser.Erase
	running *Erasure
	// adding is held for reading from the time that AddBlock reads the deletions until its block is archived.
	adding sync.RWMutex
	// clearHead makes closeIdle close an empty head at once, and call clearHeadFiles, which resets it.
	clearHead atomic.Bool
	// exemplars holds the erased deletions that have exemplars in the TSDB's buffer, which cannot remove any. They
	// stay hidden after the deletions are forgotten.
	exemplars atomic.Pointer[deleted.Set]
}

// An Erasure is the progress for some of a tenant's deletions. Later deletions wait for the next Erasure, so
// that they cannot delay it forever.
type Erasure struct {
	eraser *Eraser
	t      *tenant
	set    deleted.Set

	head        erase.Head
	chunksSince time.Time // since when only head chunk files have deleted samples
	journalled  uint64    // the newest journal file that had the tenant's bytes when the head was first found to be clean
	// blocks holds the blocks that existed when the head was found to be clean, or after a later merge. It is nil before.
	blocks  map[ulid.ULID]blockFolder
	outputs int                      // tenantMerges.outputs when the blocks were listed
	needs   map[ulid.ULID]erase.Need // results for the inspected blocks
	until   time.Time                // end of the tenant's turn
}

// erasureTurn is the time after which one call of Erase starts on no further block.
const erasureTurn = 10 * time.Second

// Erase continues the erasure of a tenant's final deletions. It returns the erased deletions, as revisions at
// which they became final by ID, and why there are others, which may be an ErasureWait. Call it periodically,
// but not concurrently.
func (x *Eraser) Erase(ctx context.Context, key Key) (erased map[uint64]uint64, err error) {
	t, err := x.DB.findAny(key)
	if err != nil || !x.DB.isOpen() {
		return nil, WaitOpen
	}
	s, final, path := &t.erasure, x.DB.cfg.Deletions(key).Final(), filepath.Join(t.dir, erasedName)
	if s.erased.Load() == nil {
		if durable.ReadJSON(path, &erased) != nil || erased == nil {
			erased = map[uint64]uint64{}
		}
		s.erased.Store(new(erased))
	}
	before := *s.erased.Load()
	forgotten := func(id, revision uint64) bool {
		return !slices.ContainsFunc(final, func(r deleted.Record) bool { return r.ID == id && r.Final == revision })
	}
	if s.running == nil || slices.ContainsFunc(s.running.set, func(r deleted.Record) bool { return forgotten(r.ID, r.Final) }) {
		set := slices.DeleteFunc(slices.Clone(final), s.isErased)
		s.running = nil
		if len(set) == 0 {
			return before, nil
		}
		s.running = &Erasure{eraser: x, t: t, set: set, needs: map[ulid.ULID]erase.Need{}}
	}
	if err := s.running.advance(ctx); err != nil {
		return before, err
	}
	t.ifOpen(func(e *engine) { err = s.hideExemplars(ctx, e) })
	if err != nil {
		return before, err
	}
	erased = maps.Clone(before)
	maps.DeleteFunc(erased, forgotten)
	for _, r := range s.running.set {
		erased[r.ID] = r.Final
	}
	if err := saveErased(t.dir, erased); err != nil {
		return before, err
	}
	s.erased.Store(new(erased))
	s.running = nil
	x.DB.cfg.Log.Info("deleted series erased", "tenant", key.Tenant)
	return erased, nil
}

// isErased reports whether the tenant's files are known to have no sample that a record selects.
func (s *tenantErasure) isErased(r deleted.Record) bool {
	erased := s.erased.Load()
	return erased != nil && r.Final != 0 && (*erased)[r.ID] == r.Final
}

func (s *tenantErasure) hiddenExemplars() deleted.Set {
	return *cmp.Or(s.exemplars.Load(), &deleted.Set{})
}

func (s *tenantErasure) hideExemplars(ctx context.Context, e *engine) error {
	q, err := e.db.ExemplarQuerier(ctx)
	if err != nil {
		return err
	}
	s.exemplars.Store(new(slices.DeleteFunc(slices.Concat(s.hiddenExemplars(), s.running.set), func(r deleted.Record) bool {
		found, err := q.Select(r.MinTime, r.MaxTime, r.Matchers)
		return err == nil && len(found) == 0
	})))
	return nil
}

// saveErased first fsyncs the directories, so that a power cut cannot restore removed files.
func saveErased(dir string, erased map[uint64]uint64) error {
	if !exists(dir) {
		return nil
	}
	for _, name := range append([]string{"", ArchiveName}, logDirs...) {
		if err := durable.Sync(filepath.Join(dir, name)); err != nil && exists(filepath.Join(dir, name)) {
			return err
		}
	}
	return durable.WriteJSON(filepath.Join(dir, erasedName), erased)
}

// advance returns nil when the erasure is complete.
func (j *Erasure) advance(ctx context.Context) error {
	merges := &j.t.merges
	if !merges.tryLock() {
		merges.erasureWaits.Store(true)
		return WaitBlocks
	}
	defer merges.unlock()
	var headErr error
	if j.blocks == nil {
		headErr = j.checkHead(ctx)
	}
	if errors.Is(headErr, WaitOpen) {
		return headErr
	}
	folders, err := blockFolders(j.t.dir)
	if err = cmp.Or(err, j.t.archive.load()); err != nil {
		return err
	}
	if headErr == nil && j.blocks == nil {
		j.journalled = j.t.d.journal.Newest(j.t.key.String())
	}
	if headErr == nil && (j.blocks == nil || j.outputs != merges.outputs) { // a merge may have copied deleted samples
		j.blocks = folders
		j.outputs = merges.outputs
	}
	j.until = time.Now().Add(erasureTurn)
	for id, folder := range folders {
		if _, listed := j.blocks[id]; listed || j.blocks == nil {
			err = firstFailure(err, j.eraseBlock(ctx, id, folder))
		}
	}
	if j.eraser.Adopted != nil {
		err = firstFailure(err, j.eraser.Adopted(j.t.key))
	}
	for _, b := range j.t.d.state.damagedOf(j.t.key) {
		if !b.Deleted && j.overlaps(b.Mint, b.Maxt) {
			err = firstFailure(err, WaitDamaged)
		}
	}
	if !j.t.d.journal.Removed(j.journalled) {
		err = firstFailure(err, WaitJournal)
	}
	return firstFailure(headErr, err)
}

// overlaps reports whether the deletions include a time in [mint, maxt].
func (j *Erasure) overlaps(mint, maxt int64) bool { return len(j.set.Overlapping(mint, maxt)) > 0 }

// firstFailure returns the first error, but prefers a failure to an ErasureWait.
func firstFailure(a, b error) error {
	waits := func(err error) bool { return err == nil || errors.As(err, new(ErasureWait)) }
	if waits(a) && !waits(b) {
		return b
	}
	return cmp.Or(a, b)
}

// checkHead returns nil if no future block can have anything of the deleted series.
func (j *Erasure) checkHead(ctx context.Context) (err error) {
	t, set := j.t, j.set.WithoutExpiries()
	if e := t.peek(); e != nil {
		err = e.awaitAppend(ctx)
		if j.overlaps(min(e.db.Head().MinTime(), e.db.Head().MinOOOTime()), math.MaxInt64) { // a head seldom has expired times
			set = j.set
		}
		t.release(e)
	} else if !t.isIdle() && !t.empty() {
		err = WaitOpen
	}
	if err != nil {
		return err
	}
	remains := erase.InLogs
	switch {
	case len(set) == 0:
		remains = erase.Nowhere
	case !torn.HasSeries(t.dir): // each opening logs these series again, until a compaction removes their list
		remains, err = j.head.Search(ctx, t.dir, set)
	}
	switch {
	case err != nil:
		return err
	case remains == erase.InChunks:
		return cmp.Or(j.clearEmptyHead(), j.releaseChunkFile(ctx), error(WaitHead))
	case remains == erase.InLogs:
		return cmp.Or(j.clearEmptyHead(), error(WaitHead))
	case !t.erasure.adding.TryLock(): // the block may have been checked against older deletions
		return WaitBlocks
	}
	t.erasure.adding.Unlock()
	return nil
}

// releaseChunkFile reopens a TSDB that has kept a head chunk file through several compactions. The TSDB does not
// remove the file to which it writes, and starts another file only for a full chunk.
func (j *Erasure) releaseChunkFile(ctx context.Context) error {
	const windows = 3
	t, now := j.t, j.t.d.cfg.Now()
	if j.chunksSince = cmp.Or(j.chunksSince, now); now.Sub(j.chunksSince) < windows*t.d.cfg.BlockDuration {
		return nil
	}
	if err := t.d.cfg.probeDisk(t.dir, max(t.d.cfg.MinFree, reopenSpace)); err != nil {
		return err
	}
	j.chunksSince = now
	brief, cancel := context.WithTimeout(ctx, time.Second) // writes wait while queries finish
	defer cancel()
	closeErr := t.drain(brief)
	e, err := t.enter(ctx, false)
	if e != nil {
		t.release(e)
	}
	return errors.Join(closeErr, err)
}

// clearEmptyHead closes the TSDB and calls clearHeadFiles, if the head is empty and unused. No compaction would
// truncate its files or release its newest block.
func (j *Erasure) clearEmptyHead() error {
	j.t.erasure.clearHead.Store(true)
	defer j.t.erasure.clearHead.Store(false)
	err := j.t.closeIdle(j.t.expired())
	if !j.t.erasure.clearHead.Load() {
		j.head = erase.Head{} // new logs may have the names of the removed files
	}
	return err
}

// clearHeadFiles removes the head files of a closed TSDB whose samples are all in blocks, and archives these
// blocks. The manifest no longer lists the head. The order keeps the files valid after a crash: chunks and the WBL
// refer to series in the WAL, and the newest block keeps a replay from repeating the WAL's samples.
func (t *tenant) clearHeadFiles() error {
	t.erasure.clearHead.Store(false)
	for _, name := range []string{chunksName, wblName} {
		if err := durable.RemoveDir(filepath.Join(t.dir, name)); err != nil {
			return err
		}
		if err := durable.Sync(t.dir); err != nil {
			return err
		}
		t.d.cfg.rewriteStep()
	}
	if err := torn.ForgetSeries(t.dir); err != nil {
		return err
	}
	if err := t.removeLogs(); err != nil {
		return err
	}
	blocks, err := spansIn(t.dir)
	for _, b := range blocks {
		t.d.cfg.rewriteStep()
		dir := filepath.Join(t.dir, b.id.String())
		err = errors.Join(err, t.archive.add(dir, b))
		t.d.cfg.Blocks.Drop(dir)
	}
	return err
}
