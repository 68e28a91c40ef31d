package tsdb

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/torn"
)

// cutEvery returns the interval at which the DB checks whether a head compaction is due.
func (c *Config) cutEvery() time.Duration {
	return min(max(c.BlockDuration/40, 100*time.Millisecond), 15*time.Second)
}

// offsetOf returns a pseudo-random number in [0, 1) that is fixed for a store and key. It staggers
// head compactions across the tenants of a node and across the replicas of a tenant.
func offsetOf(store string, k Key) float64 {
	return float64(xxhash.Sum64String(store+"/"+k.String())>>11) / (1 << 53)
}

// CompactionDue returns the time from the start of a block time range to its head compaction, in block durations.
func CompactionDue(store string, k Key) float64 { return 1.5 + offsetOf(store, k)/10 }

// dueWindow returns the number of the newest block time range (window) that is due for head
// compaction at now. With block duration d, window k covers [k·d, (k+1)·d) and is due at (k+1)·d
// + d/2 + offset·d/10.
func dueWindow(offset float64, now time.Time, d time.Duration) int64 {
	ms := d.Milliseconds()
	return floorDiv(now.UnixMilli()-ms/2-int64(offset*float64(ms/10)), ms) - 1
}

func floorDiv(a, b int64) int64 {
	q := a / b
	if a%b < 0 {
		q--
	}
	return q
}

// cutDue runs the head compactions that are due for all open tenants, including tenants that
// receive no samples, and returns when all have finished. No tenant waits for another tenant's
// readers.
func (d *DB) cutDue(ctx context.Context) {
	var failed failures
	defer func() { failed.log(d.cfg.Log, "head compaction failed") }()
	var cuts sync.WaitGroup
	defer cuts.Wait()
	for _, t := range d.all() {
		if ctx.Err() != nil {
			return
		}
		t.evicted.expire(d.cfg.Now())
		e := t.peek()
		if e == nil {
			t.retryOpen()
			continue
		}
		due, ok := e.lockDue()
		if !ok {
			t.release(e)
			continue
		}
		cuts.Go(func() {
			defer t.release(e)
			defer e.cutting.Unlock()
			n, err := e.cutDue(ctx, due)
			d.met.cuts.Add(float64(n))
			if err != nil {
				d.met.cutFailures.Inc()
				failed.add(t.key, err)
			}
		})
	}
}

// Cut writes all of the tenant's in-memory samples to blocks, including samples with future
// timestamps. Samples appended during the call stay in memory.
func (d *DB) Cut(ctx context.Context, key Key) error {
	t, err := d.findAny(key)
	if err != nil {
		return fmt.Errorf("compact head: %w", err)
	}
	if t.isIdle() {
		return nil // an idle tenant has all its samples in blocks
	}
	e, err := t.acquire(ctx, false)
	if err != nil || e == nil {
		return err
	}
	defer t.release(e)
	n, err := e.cutAll(ctx)
	d.met.cuts.Add(float64(n))
	if err != nil {
		d.met.cutFailures.Inc()
		return fmt.Errorf("compact head of %s: %w", key, err)
	}
	return nil
}

// lockDue returns the newest block time range (window) that is due for head compaction, and reports
// whether there is anything to compact. If ok is true, the cutting mutex is locked and the caller
// must unlock it.
func (e *engine) lockDue() (due int64, ok bool) {
	if !e.cutting.TryLock() {
		return 0, false // a compaction or an eviction of moved series is still running
	}
	due = dueWindow(e.offset, e.cfg.Now(), e.cfg.BlockDuration)
	if e.boundary == math.MinInt64 {
		e.boundary = due
	}
	ok = !time.Now().Before(e.cutRetry) && (e.holdsUntil(endOf(due, e.cfg.BlockDuration)) || due != e.boundary || e.ooo.cutPending.Load() || e.oooLogIsLarge())
	if !ok {
		e.cutting.Unlock()
	}
	return due, ok
}

// endOf returns the last millisecond of the block time range with the given number.
func endOf(window int64, d time.Duration) int64 { return (window+1)*d.Milliseconds() - 1 }

// cutDue compacts the head up to the end of the block time range with the given number, and then
// compacts the out-of-order head. The caller holds the cutting mutex.
func (e *engine) cutDue(ctx context.Context, due int64) (windows int, err error) {
	end := endOf(due, e.cfg.BlockDuration)
	commits := e.commits.published()
	windows, err = e.cutWindows(ctx, end, false)
	if err == nil {
		err = e.cutOutOfOrderUnlessEmpty(ctx)
	}
	if err != nil {
		e.backOffCuts()
		return windows, err
	}
	if windows > 0 {
		e.counter.removedBytes.Store(0) // scheduled compactions truncate the WAL often enough for ordinary churn
	}
	e.commits.forget(commits, end)
	e.boundary = due
	return windows, nil
}

// backOffCuts delays the next compaction after a failure. The caller holds the cutting mutex.
func (e *engine) backOffCuts() {
	e.cutRetry = time.Now().Add(min(max(e.cfg.BlockDuration/10, time.Second), time.Minute))
}

func (e *engine) cutAll(ctx context.Context) (windows int, err error) {
	e.cutting.Lock()
	defer e.cutting.Unlock()
	return e.cutUntil(ctx, math.MaxInt64)
}

// cutUntil compacts the head's samples up to the given time, and then the out-of-order head. The
// caller holds the cutting mutex.
func (e *engine) cutUntil(ctx context.Context, limit int64) (windows int, err error) {
	e.writing <- struct{}{}
	target := min(e.db.Head().MaxTime(), limit)
	<-e.writing
	windows, err = e.cutWindows(ctx, target, true)
	if err != nil {
		return windows, err
	}
	return windows, e.cutOutOfOrder(ctx)
}

// cutWindows compacts the head up to and including the time target, one block time range (window)
// at a time, and returns the number of windows. A window that extends beyond target is compacted up
// to target only if the partial argument is set. The caller holds the cutting mutex.
func (e *engine) cutWindows(ctx context.Context, target int64, partial bool) (windows int, err error) {
	d := e.cfg.BlockDuration.Milliseconds()
	for e.holdsUntil(target) {
		if err := ctx.Err(); err != nil {
			return windows, err
		}
		from := e.db.Head().MinTime()
		mint := floorDiv(from, d) * d
		maxt := mint + d - 1
		if maxt > target {
			if !partial {
				return windows, nil
			}
			maxt = target
		}
		// If part of this time range is already in a block, start the new block where that block
		// ends.
		if end := e.blocksEnd(); end > mint && end <= from {
			mint = end
		}
		if err := e.cutRange(ctx, mint, maxt); err != nil {
			return windows, err
		}
		e.cfg.Log.Debug("head window compacted", "tenant", e.key.Tenant, "mint", mint, "maxt", maxt)
		e.growth.boundBytes.Store(0)
		windows++
	}
	return windows, nil
}

// holdsUntil reports whether the head or its WAL may have in-order samples at or before the given
// time. The WAL may still have samples of series that are no longer in the head.
func (e *engine) holdsUntil(target int64) bool {
	head := e.db.Head()
	return head.MinTime() <= target && (head.NumSeries() > 0 || head.MinTime() < head.MaxTime())
}

// blocksEnd returns the exclusive end time of the newest block that was compacted from the head.
func (e *engine) blocksEnd() int64 {
	end := int64(math.MinInt64)
	for _, b := range e.db.Blocks() {
		if m := b.Meta(); fromHead(m) {
			end = max(end, m.MaxTime)
		}
	}
	return end
}

// cutRange writes the samples in [mint, maxt], if any, to a block and truncates the head and the
// WAL. It also archives earlier blocks, which closes their files, so it may run even when the
// process is near its resource limits. The caller holds the cutting mutex.
func (e *engine) cutRange(ctx context.Context, mint, maxt int64) error {
	head := e.db.Head()
	if head.MinTime() == math.MaxInt64 {
		return nil // the head has never had a sample
	}
	if err := e.cfg.disk.probe(); err != nil {
		return fmt.Errorf("compact head range [%d, %d]: %w", mint, maxt, err)
	}
	e.raiseMinValidTime(maxt + 1)
	e.archiving = true
	defer func() { e.archiving = false }()
	f := func() error { return e.db.CompactHead(promtsdb.NewRangeHead(head, mint, maxt)) }
	var err error
	if e.holdsUntil(maxt) {
		err = e.compact(ctx, f)
	} else {
		err = e.runCut(f)
	}
	if err == nil && e.owner.Load() != nil && !e.growth.readmitting.Load() { // series without samples now lose their place
		err = torn.ForgetSeries(e.dir)
	}
	if err != nil {
		return fmt.Errorf("compact head range [%d, %d]: %w", mint, maxt, err)
	}
	return nil
}

// raiseMinValidTime directs all further samples older than the given time to the out-of-order head. A
// sample appended to a range that is being compacted would be lost when the range is truncated. The
// TSDB itself does this only for samples that are half a block duration older than its newest sample,
// which is not enough if a tenant's samples are delayed or have stopped.
//
// No appender is open while the writing lock is held, and the next appender observes the new limit.
func (e *engine) raiseMinValidTime(end int64) {
	e.writing <- struct{}{}
	defer func() { <-e.writing }()
	head := e.db.Head()
	if now, ok := head.AppendableMinValidTime(); ok && now < end {
		head.SetMinValidTime(end)
	}
}

// compact runs f, which writes blocks and then truncates the head. A semaphore lets only one tenant
// per node write blocks at a time. It is released before f waits for readers, so that slow queries
// delay no other tenant. The caller holds the cutting mutex.
func (e *engine) compact(ctx context.Context, f func() error) error {
	select {
	case e.cfg.blockTurn <- struct{}{}:
	case <-e.loss.done:
		return e.loss.err()
	case <-ctx.Done():
		return ctx.Err()
	}
	written, done := make(chan struct{}), make(chan struct{})
	e.endTurn = sync.OnceFunc(func() { <-e.cfg.blockTurn; close(written) })
	defer e.endTurn()
	defer blockdir.StartWriting(e.db.Head().NumSeries())()
	go e.reads.limit(written, done, e.cfg.maxReadWait)
	defer close(done)
	return e.runCut(f)
}

// blocksWritten is the callback that the TSDB invokes when it opens and after it has written
// blocks. It returns the blocks to delete.
func (e *engine) blocksWritten(all []*promtsdb.Block) map[ulid.ULID]struct{} {
	if e.endTurn != nil {
		e.endTurn()
	}
	e.reads.reloaded(all)
	return e.blocksToDelete(all)
}

// cutOutOfOrder writes the out-of-order head to blocks. These blocks overlap the in-order blocks
// and carry a hint that identifies them to the TSDB. The caller holds the cutting mutex.
//
// No out-of-order sample is appended until the blocks are complete. The TSDB (v0.317.1) first
// m-maps all out-of-order chunks. The next sample of such a series starts a new chunk and writes a
// marker to the write-behind log (WBL) stating that the earlier samples are m-mapped. If the
// process is then killed before the blocks are written, the next replay skips these samples because
// of the marker (see TestKilledProcessLosesNothingAcknowledged).
//
// After a failed compaction the WBL still has these samples, so out-of-order appends stay blocked
// until a later compaction succeeds or the TSDB is reopened.
func (e *engine) cutOutOfOrder(ctx context.Context) error {
	if !e.ooo.open.Load() {
		return nil
	}
	// The TSDB first m-maps all out-of-order chunks, which needs disk space.
	if err := e.cfg.probeDisk(e.dir, e.chunkSpace()); err != nil {
		return fmt.Errorf("compact out-of-order head: %w", err)
	}
	old := blockIDs(e.db)
	written, cut := make(chan struct{}), make(chan error, 1)
	go func() {
		cut <- e.compact(ctx, func() error {
			e.setOOOCutDone(written)
			e.ooo.cutPending.Store(true)
			return e.truncatingWBL(func() error { return e.db.CompactOOOHead(ctx) })
		})
	}()
	// Poll until the compaction ends or an out-of-order block appears. The TSDB loads all new
	// blocks at once and then waits for readers, so one new block means that all are complete.
	err, ended := waitFor(cut, blockPoll)
	for !ended && !hasNewBlock(e.db, old, func(m promtsdb.BlockMeta) bool { return m.Compaction.FromOutOfOrder() }) {
		err, ended = waitFor(cut, blockPoll)
	}
	var compactedBytes int64
	if err == nil {
		e.ooo.cutPending.Store(false)
		compactedBytes = e.growth.lateBytes.Load()
	}
	close(written)
	if !ended {
		err = <-cut
	}
	e.growth.lateBytes.Add(-compactedBytes)
	e.growth.boundBytes.Store(0)
	e.ooo.compacted.Store(err == nil)
	if err != nil {
		return fmt.Errorf("compact out-of-order head: %w", err)
	}
	if e.archive.fetched.load().maxt >= e.inOrderSince() { // the new blocks may have the newest sample of a series
		e.recallFetched()
	}
	return nil
}

func (e *engine) setOOOCutDone(c chan struct{}) {
	e.writing <- struct{}{}
	e.ooo.cutDone = c
	<-e.writing
}

// AwaitsCut reports whether a tenant may have in-order samples up to maxt that are not in a block yet,
// because they are in its head or in a WAL that has not been replayed.
func (u Usage) AwaitsCut(key Key, maxt int64) bool {
	t, err := u.d.findAny(key)
	if err != nil {
		return true // the control state is not applied yet
	}
	if e := t.peek(); e != nil {
		defer t.release(e)
		return e.holdsUntil(maxt)
	}
	return !t.isIdle() && !t.empty()
}
