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
)

// cutEvery is how often windows are checked for their time to be cut.
func (c *Config) cutEvery() time.Duration {
	return min(max(c.BlockDuration/40, 100*time.Millisecond), 15*time.Second)
}

// offsetOf is a number in [0, 1) that is random but fixed for a store and key. The tenants of a
// node, and the replicas of a tenant, are cut at different times by it.
func offsetOf(store string, k Key) float64 {
	return float64(xxhash.Sum64String(store+"/"+k.String())>>11) / (1 << 53)
}

// dueWindow is the newest window, by number, that is to be cut at now. Window k is [k·d,
// (k+1)·d) and is cut at (k+1)·d + d/2 plus a delay of at most d/10, which offset is a part of.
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

// cutDue cuts the due windows of all open tenants, also of those that receive no samples, and
// returns when the last one is cut. Tenants do not wait for each other's readers.
func (d *DB) cutDue(ctx context.Context) {
	var failed failures
	defer func() { failed.log(d.cfg.Log, "cuts failed") }()
	var cuts sync.WaitGroup
	defer cuts.Wait()
	for _, t := range d.all() {
		if ctx.Err() != nil {
			return
		}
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

// Cut writes all samples that the tenant has in memory to blocks, samples of the future
// included. Samples that are appended meanwhile stay in memory.
func (d *DB) Cut(ctx context.Context, key Key) error {
	t, err := d.findAny(key)
	if err != nil {
		return fmt.Errorf("cut: %w", err)
	}
	if t.isIdle() {
		return nil // all is in blocks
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
		return fmt.Errorf("cut %s: %w", key, err)
	}
	return nil
}

// lockDue says whether the engine has something to cut, and what the newest due window is. If so,
// the caller holds cutting.
func (e *engine) lockDue() (due int64, ok bool) {
	if !e.cutting.TryLock() {
		return 0, false // the last cut still runs, or moved series are being evicted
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

// endOf is the last millisecond of a window.
func endOf(window int64, d time.Duration) int64 { return (window+1)*d.Milliseconds() - 1 }

// cutDue cuts the windows up to due, and then the late samples. The caller holds cutting.
func (e *engine) cutDue(ctx context.Context, due int64) (windows int, err error) {
	windows, err = e.cutWindows(ctx, endOf(due, e.cfg.BlockDuration), false)
	if err == nil {
		err = e.cutOutOfOrder(ctx)
	}
	if err != nil {
		e.cutRetry = time.Now().Add(min(max(e.cfg.BlockDuration/10, time.Second), time.Minute))
		return windows, err
	}
	e.boundary = due
	return windows, nil
}

func (e *engine) cutAll(ctx context.Context) (windows int, err error) {
	e.cutting.Lock()
	defer e.cutting.Unlock()
	e.writing <- struct{}{}
	target := e.db.Head().MaxTime()
	<-e.writing
	windows, err = e.cutWindows(ctx, target, true)
	if err != nil {
		return windows, err
	}
	return windows, e.cutOutOfOrder(ctx)
}

// cutWindows cuts the head up to and including target, window by window, and counts the
// windows. It cuts the last one in the middle only if partial is set. The caller holds
// cutting.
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
		// A window that was cut in the middle continues where that cut ended.
		if end := e.blocksEnd(); end > mint && end <= from {
			mint = end
		}
		if err := e.cutRange(ctx, mint, maxt); err != nil {
			return windows, err
		}
		e.cfg.Log.Debug("window cut", "tenant", e.key.Tenant, "mint", mint, "maxt", maxt)
		windows++
	}
	return windows, nil
}

// holdsUntil reports whether the head or its log may have in-order samples up to target. A
// head without series may still have their samples in its log.
func (e *engine) holdsUntil(target int64) bool {
	head := e.db.Head()
	return head.MinTime() <= target && (head.NumSeries() > 0 || head.MinTime() < head.MaxTime())
}

// blocksEnd is where the newest block that was cut from the head ends; exclusive.
func (e *engine) blocksEnd() int64 {
	end := int64(math.MinInt64)
	for _, b := range e.db.Blocks() {
		if m := b.Meta(); fromHead(m) {
			end = max(end, m.MaxTime)
		}
	}
	return end
}

// cutRange writes a block of [mint, maxt], and drops its samples from the head and the log.
// Without samples there is no block. It also archives the blocks before, which closes
// files: so it is allowed near the system's limits. The caller holds cutting.
func (e *engine) cutRange(ctx context.Context, mint, maxt int64) error {
	head := e.db.Head()
	if head.MinTime() == math.MaxInt64 {
		return nil // no sample ever
	}
	if err := e.cfg.disk.probe(); err != nil {
		return fmt.Errorf("cut [%d, %d]: %w", mint, maxt, err)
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
	if err != nil {
		return fmt.Errorf("cut [%d, %d]: %w", mint, maxt, err)
	}
	return nil
}

// raiseMinValidTime sends samples below end to the out-of-order head from now on. A sample
// that was appended to a range while that is written to a block would be dropped with the
// range. The TSDB itself keeps half a window of distance from its newest sample, which is
// not enough if a tenant's samples are late or have stopped.
//
// No appender is open while writing is held, and the next one observes the new limit.
func (e *engine) raiseMinValidTime(end int64) {
	e.writing <- struct{}{}
	defer func() { <-e.writing }()
	head := e.db.Head()
	if now, ok := head.AppendableMinValidTime(); ok && now < end {
		head.SetMinValidTime(end)
	}
}

// compact runs f, which writes blocks and then drops their samples from the head. One engine of
// a node writes blocks at a time. Then f waits for readers, which holds up no other engine. The
// caller holds cutting.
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
	go e.reads.limit(written, done, e.cfg.maxReadWait)
	defer close(done)
	return e.runCut(f)
}

// blocksWritten is called by the TSDB when it has written blocks, and when it is opened. It returns
// the ones to delete.
func (e *engine) blocksWritten(all []*promtsdb.Block) map[ulid.ULID]struct{} {
	if e.endTurn != nil {
		e.endTurn()
	}
	e.reads.reloaded(all)
	return e.blocksToDelete(all)
}

// cutOutOfOrder writes the out-of-order head to blocks. They overlap the others, and are
// marked so that the TSDB can tell them apart. The caller holds cutting.
//
// No out-of-order sample is appended until the blocks are complete. The TSDB (v0.316.0) first
// writes all out-of-order chunks to a file. The next sample of such a series begins a new chunk
// and notes in the write-behind log that those before it are in a file. If the process is then
// killed before the blocks are written, the next start ignores them because of the note
// (TestKilledProcessLosesNothingAcknowledged).
//
// After a cut that failed the log still has these samples. So no out-of-order sample is appended
// until a later cut succeeds or the TSDB is opened again.
func (e *engine) cutOutOfOrder(ctx context.Context) error {
	if !e.ooo.open.Load() {
		return nil
	}
	// The TSDB first writes all chunks to a file.
	if err := e.cfg.probeDisk(e.dir, e.chunkSpace()); err != nil {
		return fmt.Errorf("cut out-of-order samples: %w", err)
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
	// The TSDB adds the blocks together, and then waits for readers.
	err, ended := waitFor(cut, blockPoll)
	for !ended && !hasNewBlock(e.db, old, func(m promtsdb.BlockMeta) bool { return m.Compaction.FromOutOfOrder() }) {
		err, ended = waitFor(cut, blockPoll)
	}
	if err == nil {
		e.ooo.cutPending.Store(false)
	}
	close(written)
	if !ended {
		err = <-cut
	}
	if err != nil {
		return fmt.Errorf("cut out-of-order samples: %w", err)
	}
	return nil
}

func (e *engine) setOOOCutDone(c chan struct{}) {
	e.writing <- struct{}{}
	e.ooo.cutDone = c
	<-e.writing
}
