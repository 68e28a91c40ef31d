package tsdb

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/prometheus/tsdb/wlog"

	"github.com/muster-metrics/muster/tsdb/memory"
	"github.com/muster-metrics/muster/tsdb/torn"
)

// Relief compacts heads before they are due, to free memory. It uses the same steps as a scheduled
// compaction, so a crash loses nothing. Its Compact methods must not be called concurrently.
type Relief struct{ d *DB }

// Relief returns the accessor for early compactions.
func (d *DB) Relief() Relief { return Relief{d} }

const (
	// heapPerWBLByte estimates the out-of-order head's memory from its log: a sample takes 40 bytes in
	// the heap, and about seven in the log.
	heapPerWBLByte = 6
	// Each early compaction adds blocks that queries must read, so one head is not compacted again for a
	// while. An out-of-order head that is worthwhile has no pause, because a backlog refills it within
	// seconds.
	smallHeadPause = 10 * time.Minute
	inOrderPause   = time.Minute
	// activeFor is how long after its last sample a series keeps its place in a tenant's series limit.
	activeFor = 5 * time.Minute
)

// A headSize is a candidate for an early compaction.
type headSize struct {
	t     *tenant
	bytes int64 // estimated memory use
}

// CompactOutOfOrder compacts the largest out-of-order head, and returns an estimate of the memory that
// it used, or 0 if nothing was compacted. Unless urgent is set, it does nothing while all out-of-order
// heads together use fewer than worthwhile bytes.
func (r Relief) CompactOutOfOrder(ctx context.Context, worthwhile int64, urgent bool) (freed int64) {
	heads, total := r.largestFirst(func(e *engine) int64 {
		if !e.ooo.open.Load() {
			return 0
		}
		size, _ := oooLogSize(e.dir) // the next scheduled compaction reports an error
		return max(size*heapPerWBLByte, e.growth.lateBytes.Load())
	})
	if total < worthwhile && !urgent {
		return 0
	}
	for _, h := range heads {
		pause := smallHeadPause
		if h.bytes >= worthwhile {
			pause = 0
		}
		if r.compact(ctx, h.t, pause, false) {
			return h.bytes
		}
	}
	return 0
}

// CompactInOrder compacts all samples up to the present of the tenant with the largest head, and
// returns an estimate of the memory that its series used, or 0 if nothing was compacted. Series that
// are still active return with their next sample. A tenant with a limit on its series keeps the active
// series in the head instead, because the limit could refuse them on their return.
func (r Relief) CompactInOrder(ctx context.Context, worthwhile int64) (freed int64) {
	heads, _ := r.largestFirst(func(e *engine) int64 { return e.size().Bytes })
	for _, h := range heads {
		pause := smallHeadPause
		if h.bytes >= worthwhile {
			pause = inOrderPause
		}
		if r.compact(ctx, h.t, pause, true) {
			return h.bytes
		}
	}
	return 0
}

// largestFirst returns the open tenants whose size is not zero, and the sum of their sizes.
func (r Relief) largestFirst(size func(*engine) int64) (heads []headSize, total int64) {
	for _, t := range r.d.all() {
		t.ifOpen(func(e *engine) {
			if n := size(e); n > 0 {
				heads, total = append(heads, headSize{t, n}), total+n
			}
		})
	}
	slices.SortStableFunc(heads, func(a, b headSize) int { return cmp.Compare(b.bytes, a.bytes) })
	return heads, total
}

// compact compacts a tenant's out-of-order head, or both heads, and reports whether it succeeded. It
// skips a tenant that is being compacted, or whose last such compaction failed or ended less than pause
// ago.
func (r Relief) compact(ctx context.Context, t *tenant, pause time.Duration, inOrder bool) (done bool) {
	t.ifOpen(func(e *engine) {
		last := &e.relieved.outOfOrder
		if inOrder {
			last = &e.relieved.inOrder
		}
		if time.Since(*last) < pause || !e.cutting.TryLock() {
			return
		}
		defer e.cutting.Unlock()
		if time.Now().Before(e.cutRetry) || inOrder && !e.holdsUntil(e.earlyCutEnd()) && e.growth.lateBytes.Load() == 0 {
			return
		}
		err := e.keepingPlaces(ctx, func() error { return r.cut(ctx, e, inOrder) })
		*last, done = time.Now(), err == nil
		if done {
			r.d.met.reliefs.Inc()
		} else if ctx.Err() == nil {
			e.backOffCuts()
			r.d.met.cutFailures.Inc()
			e.cfg.Log.Error("head compaction failed", "tenant", t.key.Tenant, "err", err)
		}
	})
	return done
}

func (r Relief) cut(ctx context.Context, e *engine, inOrder bool) (err error) {
	e.urgent.Store(true)
	defer e.urgent.Store(false)
	if inOrder {
		var windows int
		windows, err = e.cutEarly(ctx)
		r.d.met.cuts.Add(float64(windows))
	} else {
		err = e.cutOutOfOrder(ctx)
	}
	if err == nil && e.logsManyRemovedSeries() {
		return e.checkpointAll(ctx, e.checkpointEnd(inOrder))
	}
	return err
}

// earlyCutEnd returns the time up to which a head may be compacted early. A later end would make all
// current samples out of order.
func (e *engine) earlyCutEnd() int64 {
	if e.cfg.Quota(e.key).isLimited() {
		return e.cfg.Now().Add(-activeFor).UnixMilli()
	}
	return e.cfg.Now().UnixMilli()
}

// cutEarly compacts both heads. The caller holds the cutting mutex.
func (e *engine) cutEarly(ctx context.Context) (windows int, err error) {
	before := e.size()
	windows, err = e.cutUntil(ctx, e.earlyCutEnd())
	e.recallFetched()
	if err != nil {
		return windows, err
	}
	e.cfg.Log.Info("head compacted early to free memory", "tenant", e.key.Tenant, "series", before.Series, "left", e.db.Head().NumSeries())
	return windows, nil
}

// logsManyRemovedSeries reports whether a WAL replay would need much more memory than the head does. It creates all
// series in the WAL, even those without samples to replay.
func (e *engine) logsManyRemovedSeries() bool {
	return e.cfg.MemoryBudget > 0 && e.counter.removedBytes.Load() > max(memory.RemovedSeries.Of(e.cfg.MemoryBudget), e.counter.bytes.Load())
}

// checkpointEnd returns the time up to which checkpointAll compacts. A checkpoint keeps a removed series until it
// passes the oldest sample that the head had at the removal, which may come from a clock that is a little ahead.
func (e *engine) checkpointEnd(compactedInOrder bool) int64 {
	end, newest := e.earlyCutEnd(), max(e.db.Head().MaxTime(), 0)
	switch limited := e.cfg.Quota(e.key).isLimited(); {
	case limited && !compactedInOrder: // the series of a sender that is behind are still active
		return min(end, newest-activeFor.Milliseconds())
	case !limited && newest <= end+time.Minute.Milliseconds():
		return max(end, newest)
	default:
		return end
	}
}

// checkpointAll compacts the head up to the given time, and replaces all current WAL segments with a checkpoint,
// which omits removed series. The TSDB (v0.317.1) covers two thirds of the segments per compaction, so it
// continues one millisecond at a time. The caller holds the cutting mutex.
func (e *engine) checkpointAll(ctx context.Context, end int64) error {
	const maxRounds = 12
	if e.ooo.open.Load() {
		if err := torn.OrphanedChunks.Set(e.dir); err != nil {
			return err
		}
	}
	defer e.recallFetched()
	if _, err := e.cutWindows(ctx, min(e.db.Head().MaxTime(), end), true); err != nil {
		return err
	}
	from := e.db.Head().MinTime()
	if from > end+maxRounds {
		return nil
	}
	newest := -1
	for at := from; at < from+maxRounds; at++ {
		first, last, err := wlog.Segments(filepath.Join(e.dir, walName))
		if err != nil {
			return fmt.Errorf("list WAL segments: %w", err)
		}
		if newest < 0 {
			newest = last
		}
		if first > newest {
			break
		}
		if err := e.cutRange(ctx, at, at); err != nil {
			return err
		}
	}
	e.counter.removedBytes.Store(0)
	return nil
}
