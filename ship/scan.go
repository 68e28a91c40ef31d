package ship

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// list updates a tenant's waiting blocks, and marks those as shipped that need no upload.
func (s *Shipper) list(ctx context.Context, state *sourceState, forced bool) (r result) {
	src, began := state.src, time.Now()
	s.m.syncs.WithLabelValues(src.Tenant).Inc()
	s.m.uploads.WithLabelValues(src.Tenant) // starts at 0, so that increase() counts the first upload
	if clears := s.cfg.Ledger.clears.Load(); clears != state.clears {
		state.clears, state.listed = clears, changes{}
	}
	changed := lastChanges(src)
	var f found
	// Damage inside a block does not change the directories, so blocks are listed again before a build.
	if due, _ := s.dueJobs(state, forced); len(due) > 0 || state.listed != changed {
		f, r = s.listDirs(ctx, state)
		if len(r.errs) == 0 && began.Sub(changed.newest()) >= mtimeMargin {
			state.listed = changed
		}
	} else {
		s.statesMu.Lock()
		f.blocks = slices.Clone(state.pending)
		s.statesMu.Unlock()
	}
	for _, b := range f.blocks {
		r.errs.add(s.skipUpload(src, b))
	}
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	state.pending = f.blocks
	s.updateWindows(state)
	return r
}

// listDirs reads a tenant's directories, and checks the blocks whose meta.json is unreadable.
func (s *Shipper) listDirs(ctx context.Context, state *sourceState) (f found, r result) {
	src := state.src
	f, err := scan(src, func(id ulid.ULID) bool { return s.cfg.Ledger.Uploaded(src.Tenant, src.Incarnation, id) })
	if err != nil {
		s.m.corrupted.WithLabelValues(src.Tenant).Inc()
		r.errs.add(err)
		for _, id := range f.unread {
			r.errs.add(s.check(ctx, src, id))
		}
	}
	r.present = f.present
	if !state.listedOnce && f.present != nil {
		state.listedOnce = true
		for id := range f.present {
			if !s.cfg.Ledger.merged(src.Tenant, src.Incarnation, id) {
				state.unrecorded = append(state.unrecorded, id)
			}
		}
	}
	// The Compactor creates higher-level blocks from blocks that are already uploaded. Such a block
	// is never uploaded or marked as shipped.
	listed := len(f.blocks)
	if f.blocks = slices.DeleteFunc(f.blocks, func(b blockdir.Block) bool { return b.Compaction.Level > 1 }); len(f.blocks) < listed {
		s.m.skipped.WithLabelValues("compacted").Add(float64(listed - len(f.blocks)))
	}
	return f, r
}

// skipUpload marks a block as shipped if it is empty, or if it was fetched with samples that the bucket
// already has.
func (s *Shipper) skipUpload(src layout.Source, b blockdir.Block) error {
	e := Entry{Tenant: src.Tenant, Incarnation: src.Incarnation, Block: b.ULID, Fetched: s.shippedBySources(src, b), Verified: s.cfg.Now().UTC()}
	switch {
	case e.Fetched:
		s.m.skipped.WithLabelValues("fetched").Inc()
	case b.Stats.NumSamples == 0:
		s.m.skipped.WithLabelValues("empty").Inc()
	default:
		return nil
	}
	return s.cfg.Ledger.Record(e)
}

// shippedBySources reports whether a block was fetched from replicas that had already shipped its
// samples to this node's bucket. If the node now uses a different bucket, the block must be uploaded.
func (s *Shipper) shippedBySources(src layout.Source, b blockdir.Block) bool {
	m := s.cfg.Monitor
	e, _ := s.cfg.Ledger.Entry(src.Tenant, src.Incarnation, b.ULID)
	return m != nil && !e.Lost && b.ShippedTo(m.ID())
}

// found is the result of scanning a tenant's local block directories.
type found struct {
	// blocks holds the waiting blocks, oldest first.
	blocks []blockdir.Block
	// unread holds the IDs of blocks whose meta.json cannot be read.
	unread []ulid.ULID
	// present holds the ID of every local block. It is nil if some blocks could not be
	// read.
	present map[ulid.ULID]bool
}

// scan lists a tenant's finished local blocks. Unreadable blocks are reported in the error, and the
// readable blocks are still returned.
func scan(src layout.Source, safe func(ulid.ULID) bool) (found, error) {
	f := found{present: map[ulid.ULID]bool{}}
	blocks, err := tsdb.SelectBlocks(src.Dir, func(id ulid.ULID) bool {
		f.present[id] = true
		return !safe(id)
	})
	if err != nil {
		for id := range f.present {
			if !safe(id) && !slices.ContainsFunc(blocks, func(b blockdir.Block) bool { return b.ULID == id }) {
				f.unread = append(f.unread, id)
			}
		}
		f.present = nil
	}
	slices.SortFunc(blocks, func(a, b blockdir.Block) int {
		return cmp.Or(cmp.Compare(a.MinTime, b.MinTime), a.ULID.Compare(b.ULID))
	})
	f.blocks = blocks
	return f, errors.Join(err, removeCopies(src.Dir))
}

// check verifies the integrity of a local block.
func (s *Shipper) check(ctx context.Context, src layout.Source, id ulid.ULID) error {
	if s.cfg.Check == nil {
		return nil
	}
	return s.cfg.Check(ctx, src, id)
}

// removeCopies removes the relabeled block copies that older releases left behind in a crash.
func removeCopies(dir string) error {
	const copySuffix = ".tmp-for-upload"
	var errs []error
	for _, pattern := range []string{"*" + copySuffix, tsdb.ArchiveName + "/*" + copySuffix} {
		left, err := fs.Glob(os.DirFS(dir), pattern)
		errs = append(errs, err)
		for _, name := range left {
			errs = append(errs, os.RemoveAll(filepath.Join(dir, name)))
		}
	}
	return errors.Join(errs...)
}

// mtimeMargin is an upper bound on the resolution of file modification times.
const mtimeMargin = 2 * time.Second

// changes detects changes to a tenant's block directories. It holds the sum and the maximum of
// their modification times, in Unix nanoseconds. A second change within mtimeMargin may go
// undetected. The sum also detects a change made after the clock was set back.
type changes struct{ sum, latest int64 }

func lastChanges(src layout.Source) (at changes) {
	for _, dir := range []string{src.Dir, filepath.Join(src.Dir, tsdb.ArchiveName)} {
		if info, err := os.Stat(dir); err == nil {
			changed := info.ModTime().UnixNano()
			at = changes{at.sum + changed, max(at.latest, changed)}
		}
	}
	return at
}

func (c changes) newest() time.Time { return time.Unix(0, c.latest) }
