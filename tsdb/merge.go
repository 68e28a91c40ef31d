package tsdb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/concat"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// ErrMergeDeferred ends a merge whose inputs cannot be replaced now. The next round plans it again.
var ErrMergeDeferred = errors.New("the blocks cannot be replaced now")

var errMergeSpace = errors.New("too little disk space to merge blocks")

// mergeNoteName is the file that holds a mergeNote while the archive may have both an output and its inputs.
const mergeNoteName = "merging.json"

const maxMergeNoteBytes = 4 << 10

type mergeNote struct {
	Output ulid.ULID   `json:"output"`
	Inputs []ulid.ULID `json:"inputs"`
}

// tenantMerges is a tenant's state of merging.
type tenantMerges struct {
	// erasureWaits ends the turn of the merges after the current one.
	erasureWaits atomic.Bool
	// turn is a semaphore for merges, erasures and the removal of the tenant. It guards the fields below.
	turn     chan struct{}
	outputs  int                  // number of outputs that this process has archived
	paused   map[uint64]time.Time // until when a period is skipped, by hashOfIDs
	throttle pace.Throttle
}

func (s *tenantMerges) lock()   { s.turn <- struct{}{} }
func (s *tenantMerges) unlock() { <-s.turn }

func (s *tenantMerges) tryLock() bool {
	select {
	case s.turn <- struct{}{}:
		return true
	default:
		return false
	}
}

func (s *tenantMerges) pause(key uint64, until time.Time) {
	if s.paused == nil {
		s.paused = map[uint64]time.Time{}
	}
	s.paused[key] = until
}

// merge replaces a group of archived blocks with one block. The archive lists the inputs or the output at all times, and
// queries deduplicate them. The caller has the turn. A crash after each step has this effect:
//
//  1. Writing and verifying the output: the next start removes it.
//  2. Writing the note and the output's ledger entry: both are dropped, because the archive lacks their block.
//  3. Archiving the output, adding it to the manifest, removing the inputs from the manifest, and removing their
//     files: the next start finds the note, and undoes or completes the merge (finishMerge).
func (t *tenant) merge(ctx context.Context, group concat.Group) error {
	cfg := &t.d.cfg
	began := time.Now()
	defer func() { t.d.met.mergeSeconds.Add(time.Since(began).Seconds()) }()
	note, isPacked := mergeNote{Output: group.NewID(), Inputs: group.IDs()}, cfg.mayPack()
	if isPacked {
		note.Output = withPackedMark(note.Output)
	}
	if isPacked && len(group) == 1 {
		defer t.d.exemptFromDrops(group.Cost())()
	}
	tmp := filepath.Join(t.archive.dir, note.Output.String()+".new"+durable.RemovedSuffix)
	defer os.RemoveAll(tmp)
	output, err := t.writeMerged(ctx, group, concat.Output{Dir: tmp, IsPacked: isPacked})
	if err != nil {
		return err
	}
	cfg.rewriteStep()
	if err := durable.WriteJSON(filepath.Join(t.dir, mergeNoteName), note); err != nil {
		return err
	}
	duplicate := bytesBelow(tmp) + maxMergeNoteBytes
	t.d.addDuplicateBytes(duplicate)
	defer t.d.addDuplicateBytes(-duplicate)
	install := func() error { return t.installMerged(note, tmp, output) }
	if cfg.Bucket != nil {
		err = cfg.Bucket.InheritUploads(ctx, t.key, note.Inputs, note.Output, install)
	} else {
		err = install()
	}
	if err != nil {
		return errors.Join(err, t.removeMergeNote())
	}
	if err := t.removeInputs(note, output); err != nil {
		return err
	}
	t.d.met.merges.Inc()
	t.d.met.mergedBlocks.Add(float64(len(group)))
	cfg.Log.Info("merged local blocks", "tenant", t.key.Tenant, "block", output.id.String(), "inputs", len(group), "packed", isPacked, "mint", output.mint, "maxt", output.maxt)
	return nil
}

func (d *DB) addDuplicateBytes(bytes int64) {
	d.replacing.Lock()
	defer d.replacing.Unlock()
	d.duplicateBytes += bytes
}

// writeMerged verifies the inputs, quarantining a damaged one, and writes the output.
func (t *tenant) writeMerged(ctx context.Context, group concat.Group, o concat.Output) (blockSpan, error) {
	cfg := &t.d.cfg
	cost := group.Cost()
	cfg.Limits.Add(cost.Files)
	defer cfg.Limits.Add(-cost.Files)
	o.SegmentBytes = min(cmp.Or(cfg.ChunkFileBytes, blockSegment), cost.Bytes)
	stored, temporary := cost.Bytes-cost.SavedBytes, 2*cost.IndexBytes // writing an index needs files of twice its size
	check, needed := t.checkMerge, cost.Bytes+temporary+o.SegmentBytes
	if o.IsPacked {
		needed = stored + temporary
	}
	if o.IsPacked && len(group) == 1 {
		check, needed = t.packingCheck(), stored/packingGain+cost.IndexBytes+temporary
	}
	if err := check(needed); err != nil {
		return blockSpan{}, err
	}
	for _, in := range group {
		t.merges.throttle.Wait()
		if err := t.checkBlock(ctx, in.Dir, in.ULID); err != nil {
			return blockSpan{}, fmt.Errorf("check block %s: %w", in.ULID, err)
		}
	}
	o.Proceed = func() error { return check(0) }
	meta, err := group.Write(ctx, o)
	if err != nil {
		return blockSpan{}, fmt.Errorf("merge blocks %v: %w", group.IDs(), err)
	}
	t.d.met.countPacked(meta)
	return spanOf(meta), nil
}

func (t *tenant) isGone() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.gone
}

// checkMerge returns an error unless a merge may continue and write the given number of bytes without causing a drop.
func (t *tenant) checkMerge(bytes int64) error {
	if t.isGone() {
		return ErrMergeDeferred
	}
	if space := t.d.Space(); space.Spare() < bytes || !space.FitsTemporary(bytes) {
		return errMergeSpace
	}
	return nil
}

// installMerged moves the output into the archive, unless an input has expired or was dropped or quarantined.
func (t *tenant) installMerged(note mergeNote, dir string, output blockSpan) error {
	t.d.cfg.rewriteStep()
	t.files.mu.Lock()
	defer t.files.mu.Unlock()
	if len(t.archive.filter(note.hasInput)) < len(note.Inputs) {
		return ErrMergeDeferred
	}
	t.merges.outputs++
	return t.archive.add(dir, output)
}

func (n mergeNote) hasInput(b blockSpan) bool { return slices.Contains(n.Inputs, b.id) }

// removeInputs makes an archived output durable, and then removes its inputs and the note. The inputs stay if the
// output has left the archive.
func (t *tenant) removeInputs(note mergeNote, output blockSpan) error {
	t.d.cfg.rewriteStep()
	if err := t.listArchived(output); err != nil {
		if len(t.archive.filter(note.hasInput)) < len(note.Inputs) {
			return err
		}
		// Undo the merge: the disk may be full, and a second fsync could succeed without having written anything.
		return errors.Join(err, t.files.expireArchived(func(b blockSpan) bool { return b == output }))
	}
	t.archive.awaitOpening()
	inputs := t.archive.filter(note.hasInput)
	removed, err := t.files.removeArchived(inputs, func(blockSpan) bool { return !t.archive.hasAll([]blockSpan{output}) })
	if err != nil {
		return err
	}
	if len(removed) < len(inputs) {
		return cmp.Or(t.removeMergeNote(), ErrMergeDeferred)
	}
	t.d.cfg.rewriteStep()
	return t.endMerge()
}

// endMerge removes the note once the removal of blocks is durable.
func (t *tenant) endMerge() error {
	if err := t.d.cfg.syncArchive(t.archive.dir); err != nil {
		return err
	}
	return t.removeMergeNote()
}

func (t *tenant) removeMergeNote() error { return os.RemoveAll(filepath.Join(t.dir, mergeNoteName)) }

// hasInputs reports whether the archive has all inputs of a merge, with all their files.
func (t *tenant) hasInputs(note mergeNote) bool {
	inputs := t.archive.filter(note.hasInput)
	return len(inputs) == len(note.Inputs) && !slices.ContainsFunc(inputs, func(b blockSpan) bool {
		_, err := blockdir.Probe(t.archive.path(b), b.id)
		return err != nil
	})
}

// finishMerge undoes an interrupted merge that still has all inputs, because verifying the output would delay the start.
// Otherwise it removes the remaining inputs if the output is intact. The caller has the turn.
func (t *tenant) finishMerge(ctx context.Context) error {
	var note mergeNote
	err := durable.ReadJSON(filepath.Join(t.dir, mergeNoteName), &note)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil { // remaining inputs only cost disk space
		return errors.Join(err, t.removeMergeNote())
	}
	if err := t.archive.load(); err != nil {
		return err
	}
	output, archived := t.archive.find(note.Output)
	if !archived {
		return t.removeMergeNote()
	}
	undone, err := t.files.removeArchived([]blockSpan{output}, func(blockSpan) bool { return !t.hasInputs(note) })
	if err != nil {
		return err
	}
	if len(undone) > 0 || len(t.archive.filter(note.hasInput)) == 0 {
		return t.endMerge()
	}
	err = t.checkBlock(ctx, t.archive.path(output), output.id)
	if errors.Is(err, blockdir.ErrDamaged) {
		return t.removeMergeNote()
	}
	if err != nil {
		return err
	}
	return t.removeInputs(note, output)
}

// finishMerges calls finishMerge for all tenants at startup. A tenant's next merge retries after a failure.
func (d *DB) finishMerges(ctx context.Context) {
	var failed failures
	for _, t := range d.all() {
		if !t.merges.tryLock() {
			continue
		}
		if err := t.finishMerge(ctx); err != nil {
			failed.add(t.key, err)
		}
		t.merges.unlock()
	}
	failed.log(d.cfg.Log, "failed to finish an interrupted merge")
}
