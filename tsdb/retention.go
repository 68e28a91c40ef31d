package tsdb

import (
	"context"
	"errors"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// retainAll runs one retention round: it checks for missing files, archives blocks that the TSDBs
// no longer need, deletes expired blocks, and closes idle TSDBs.
func (d *DB) retainAll(ctx context.Context) {
	_ = d.cfg.disk.probe() // refresh the disk check, because an idle TSDB is closed only if it can be reopened
	var failed failures
	defer func() { failed.log(d.cfg.Log, "retention failed") }()
	d.reportExpiring()
	blocks := d.shareOfBlocks(blocksPerRound)
	for _, t := range d.all() {
		if ctx.Err() != nil {
			return
		}
		if err := errors.Join(t.files.check(blocks), t.retain()); err != nil {
			d.met.retainFailures.Inc()
			failed.add(t.key, err)
		}
	}
	d.updateUnshippedExpiry()
	d.cfg.Blocks.closeIdle(time.Now())
}

// reportExpiring passes most of a round's expiries to Bucket.Expiring at once, which saves a write for each block.
func (d *DB) reportExpiring() {
	if d.cfg.Bucket == nil {
		return
	}
	ends := map[Key]int64{}
	for _, t := range d.all() {
		isExpired := t.expiryRule()
		idle, _ := t.idleBlocks()
		for _, b := range slices.Concat(idle, t.archive.filter(isExpired)) {
			if isExpired(b) {
				ends[t.key] = max(ends[t.key], b.maxt)
			}
		}
	}
	if len(ends) > 0 {
		d.cfg.Bucket.Expiring(ends)
	}
}

func (t *tenant) retain() error {
	t.archive.fetched.expire(t.d.cfg.oldestInHead())
	if e := t.peek(); e != nil {
		err := e.archiveFinished()
		t.release(e)
		if err != nil {
			return err
		}
	}
	if err := t.reviewDamaged(); err != nil {
		return err
	}
	over := t.expired()
	if err := t.closeIdle(over); err != nil {
		return err
	}
	_, err := t.removeOld(t.archive.filter(over))
	return err
}

// expired is like expiryRule, but the predicate passes each expired block to Bucket.Expiring, so that it may be deleted.
func (t *tenant) expired() func(blockSpan) bool {
	isExpired := t.expiryRule()
	return func(b blockSpan) bool {
		over := isExpired(b)
		if over && t.d.cfg.Bucket != nil {
			t.d.cfg.Bucket.Expiring(map[Key]int64{t.key: b.maxt})
		}
		return over
	}
}

// expiryRule returns a predicate that reports whether a block is past the tenant's
// retention and, if a bucket is configured, safely uploaded.
func (t *tenant) expiryRule() func(blockSpan) bool {
	t.mu.Lock()
	s := t.settings
	t.mu.Unlock()
	return t.d.cfg.expired(t.key, s)
}

func (c *Config) diskFull() bool {
	return errors.Is(c.Limits.Check(c.Dir, c.MinFree), oslimit.ErrDiskFull)
}

// waitingBlocks is how many blocks that await upload stay in the TSDB's directory, so that a block
// is rarely moved while the shipper uploads it. During a long bucket outage, older blocks are
// archived anyway.
const waitingBlocks = 3

// finished returns the blocks in a tenant's directory that its TSDB no longer needs. The
// newest block compacted from the head always stays: WAL replay skips samples before the end of
// that block, and would otherwise cause them to be compacted again.
func (c *Config) finished(key Key, all []promtsdb.BlockMeta) (out []blockSpan) {
	all = slices.Clone(all)
	slices.SortFunc(all, func(a, b promtsdb.BlockMeta) int { return a.ULID.Compare(b.ULID) })
	newest := -1
	for i, m := range all {
		if fromHead(m) && (newest < 0 || m.MaxTime >= all[newest].MaxTime) {
			newest = i
		}
	}
	for i, m := range all {
		if i != newest && (len(all)-i > waitingBlocks || !c.awaitsUpload(key, m.ULID)) {
			out = append(out, spanOf(m))
		}
	}
	return out
}

func spanOf(m promtsdb.BlockMeta) blockSpan { return blockSpan{m.ULID, m.MinTime, m.MaxTime} }

// fromHead reports whether a block came from a regular head compaction, and thus ends where the
// head was truncated. Blocks of out-of-order samples and of evicted series end at a multiple of the
// block duration, regardless of head truncation.
func fromHead(m promtsdb.BlockMeta) bool {
	return !m.Compaction.FromOutOfOrder() && !m.Compaction.FromSelectedSeries() && !m.Compaction.FromStaleSeries()
}

// finished returns the blocks that may be moved to the archive directory now. While
// archiving is disabled, it returns only expired blocks, which are then deleted from the archive.
func (e *engine) finished(all []promtsdb.BlockMeta) []blockSpan {
	out := e.cfg.finished(e.key, all)
	for _, m := range all {
		if id := e.released.Load(); id != nil && *id == m.ULID && !slices.Contains(out, spanOf(m)) {
			out = append(out, spanOf(m))
		}
	}
	return out
}

// archiveFinished archives the blocks that the TSDB does not need.
func (e *engine) archiveFinished() error {
	if len(e.finished(e.db.BlockMetas())) == 0 || !e.cutting.TryLock() {
		return nil // if a compaction is running, the next retention pass archives the blocks
	}
	defer e.cutting.Unlock()
	// The TSDB calls BlocksToDelete only when it reloads its blocks. Compacting an empty range
	// writes nothing but triggers a reload.
	return e.cutRange(context.Background(), math.MinInt64, math.MinInt64)
}

// blocksToDelete moves finished blocks to the archive and returns their IDs for the TSDB to close
// and delete. The TSDB then finds no files left to delete. Queries can find such a block in the
// archive before the TSDB closes it. The caller holds the cutting mutex, except while the TSDB is
// being opened.
//
// After a crash between two renames, the next start finds each block in one of the two directories.
func (e *engine) blocksToDelete(blocks []*promtsdb.Block) map[ulid.ULID]struct{} {
	if t := e.owner.Load(); t != nil {
		t.probeLost(e.db.Blocks(), blocks)
	}
	gone := map[ulid.ULID]struct{}{}
	if !e.archiving {
		return gone
	}
	metas := make([]promtsdb.BlockMeta, len(blocks))
	for i, b := range blocks {
		metas[i] = b.Meta()
	}
	for _, b := range e.finished(metas) {
		moved, err := e.reads.archiveUnread(b.id, func() error { return e.archive.add(filepath.Join(e.dir, b.id.String()), b) })
		if err != nil {
			e.cfg.Log.Error("failed to archive block", "tenant", e.key.Tenant, "err", err)
			continue
		}
		if moved {
			gone[b.id] = struct{}{}
			if newest, ok := e.reads.newestOf(b.id); ok {
				e.archive.setNewest(b.id, newest)
			}
		}
	}
	return gone
}

// archiveClosed archives finished blocks while the TSDB is closed, because the TSDB opens every
// block in its directory. It also finishes interrupted removals.
func (c *Config) archiveClosed(key Key, dir string, old *archive) error {
	if err := old.load(); err != nil {
		return err
	}
	if _, err := finishRemovals(dir, "*"+durable.RemovedSuffix); err != nil {
		return err
	}
	// Ignore unreadable blocks here; the TSDB reports them when it opens.
	blocks, _ := blockdir.List(dir, ulid.ParseStrict, func(ulid.ULID) bool { return true })
	metas := make([]promtsdb.BlockMeta, len(blocks))
	for i, b := range blocks {
		metas[i] = b.BlockMeta
	}
	for _, b := range c.finished(key, metas) {
		if err := old.add(filepath.Join(dir, b.id.String()), b); err != nil {
			return err
		}
	}
	return nil
}

// EndingBefore returns the number and size of the tenant's blocks whose samples are all before the
// given time, in Unix milliseconds.
func (u Usage) EndingBefore(key Key, end int64) (use BlockUse) {
	t, err := u.d.findAny(key)
	if err != nil {
		return use
	}
	count := func(b blockSpan, dir string) {
		if b.maxt <= end {
			use.addBlock(bytesBelow(dir), u.d.cfg.uploaded(key, b.id))
		}
	}
	recent, _ := spansIn(t.dir) // unreadable blocks are reported as damaged elsewhere
	for _, b := range recent {
		count(b, filepath.Join(t.dir, b.id.String()))
	}
	for _, b := range t.archive.within(math.MinInt64, end) {
		count(b, t.archive.path(b))
	}
	return use
}

// unshippedLookahead is how long before its retention expires a sample that has not been uploaded
// is first reported.
const unshippedLookahead = time.Hour

// UnshippedExpiry returns the earliest time, past or future and in Unix milliseconds, at which a
// sample that is not in the bucket exceeds its tenant's retention. It returns 0 if that is more
// than an hour away or no bucket is configured. The value is updated at startup and in each
// retention round.
func (d *DB) UnshippedExpiry() int64 { return d.unshippedExpiry.Load() }

// UploadProgress describes samples that are in the bucket: all that were written before Written with a
// timestamp before Before. Times are Unix milliseconds.
type UploadProgress struct{ Written, Before int64 }

// UploadProgress returns the progress as of the last update of UnshippedExpiry, or nil.
func (u Usage) UploadProgress() *UploadProgress { return u.d.shipped.Load() }

func (d *DB) updateUnshippedExpiry() {
	if d.cfg.Bucket == nil {
		return
	}
	now := d.cfg.Now().UnixMilli()
	limit := now + unshippedLookahead.Milliseconds()
	first, before := limit, now
	for _, t := range d.all() {
		t.mu.Lock()
		keep := t.settings.Retention.Milliseconds()
		t.mu.Unlock()
		oldest := t.oldestUnshipped(max(before, first-keep))
		before = min(before, oldest)
		if keep > 0 {
			first = min(first, oldest+keep)
		}
	}
	d.shipped.Store(&UploadProgress{now, before})
	if first == limit {
		first = 0
	}
	d.unshippedExpiry.Store(first)
}

// oldestUnshipped returns the earliest possible timestamp of a sample that is not in the bucket, or
// the limit argument if that is earlier.
func (t *tenant) oldestUnshipped(limit int64) int64 {
	// Samples move from the head to a block and then to the archive, so checking in this order
	// misses no sample.
	oldest := limit
	blocks, _ := t.idleBlocks()
	if e := t.peek(); e != nil {
		if h := e.db.Head(); h.NumSeries() > 0 {
			oldest = min(oldest, h.MinTime(), h.MinOOOTime())
		}
		blocks = nil
		for _, b := range e.db.Blocks() {
			blocks = append(blocks, spanOf(b.Meta()))
		}
		t.release(e)
	}
	for _, list := range [][]blockSpan{blocks, t.archive.within(math.MinInt64, limit)} {
		for _, b := range list {
			if b.mint < oldest && !t.d.cfg.uploaded(t.key, b.id) && !t.isDamaged(b.id) {
				oldest = b.mint
			}
		}
	}
	return oldest
}
