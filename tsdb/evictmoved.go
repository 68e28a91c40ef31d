package tsdb

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// Evicted is the result of EvictMoved.
type Evicted struct {
	// Found is the number of head series whose slots have moved to another node.
	Found int
	// Series is the number of moved series that were dropped from the head. The rest
	// received a sample during the eviction, and stay until the next regular compaction.
	Series int
}

// EvictMoved writes series whose slots have moved to another node to blocks and drops them from
// memory, ahead of the regular head compaction. It does nothing unless there are more than
// threshold such series. The moved callback receives the xxhash64 of a series' canonical labels, as
// in Share.Hash.
//
// The caller expects these series to receive no more samples. If they do, for example after a
// reverted move, nothing is lost: a series with a new sample stays in the head, and a dropped
// series is recreated.
//
// A tenant that is not open has nothing to evict. ctx cancels the search and the out-of-order
// compaction; the later steps always run to completion.
func (d *DB) EvictMoved(ctx context.Context, key Key, threshold int, moved func(hash uint64) bool) (Evicted, error) {
	t, err := d.find(key)
	if err != nil {
		return Evicted{}, fmt.Errorf("evict moved series: %w", err)
	}
	e := t.peek()
	if e == nil {
		return Evicted{}, nil
	}
	defer t.release(e)
	began := time.Now()
	done, err := e.evictMoved(ctx, threshold, moved)
	d.met.evictedSeries.Add(float64(done.Series))
	run := done.Found > max(threshold, 0)
	if run {
		d.met.evictions.Inc()
		d.met.evictionSeconds.Add(time.Since(began).Seconds())
	}
	if err != nil {
		d.met.evictionFailures.Inc()
		return done, fmt.Errorf("evict moved series of %s: %w", key, err)
	}
	if run {
		d.cfg.Log.Info("evicted moved series to blocks", "tenant", key.Tenant, "moved", done.Found, "dropped", done.Series,
			"left", e.db.Head().NumSeries(), "took", time.Since(began).Round(time.Millisecond))
	}
	return done, nil
}

// evictMoved evicts the moved series in five steps. A crash in each step has this effect:
//
//  1. Searching the head: nothing has changed.
//  2. Compacting the out-of-order head, without which series with out-of-order samples would
//     stay: see cutOutOfOrder.
//  3. Writing one block per window: the next start removes an incomplete block. The samples of
//     a complete block are also in the head, and queries deduplicate them. The block has the
//     from-selected-series hint, so the next start still replays the WAL.
//  4. Dropping the series from memory: the next start restores them from the WAL.
//  5. Logging their tombstones: series without a tombstone return to the head. They are
//     written to a second block later, which is harmless.
//
// The TSDB (v0.317.1) drops a series only if it has received no sample since step 3 started and has
// no out-of-order samples. It does not create a dropped series again until the tombstone is logged.
func (e *engine) evictMoved(ctx context.Context, threshold int, moved func(hash uint64) bool) (Evicted, error) {
	// Check the number of head series first, because searching for moved series has to read all of
	// them.
	if e.db.Head().NumSeries() <= uint64(max(threshold, 0)) {
		return Evicted{}, nil
	}
	e.cutting.Lock()
	defer e.cutting.Unlock()
	var sel selection
	err := e.run(func() (err error) { sel, err = selectSeries(ctx, e.db.Head(), moved); return err })
	if err != nil {
		return Evicted{}, err
	}
	done := Evicted{Found: len(sel.refs)}
	if done.Found <= max(threshold, 0) {
		return done, nil
	}
	if e.cfg.Quota(e.key).isLimited() {
		e.owner.Load().evicted.add(sel.hashes, e.cfg.Now())
	}
	return sel.evict(ctx, e)
}

// evict runs steps 2 to 5 of evictMoved. The caller holds the cutting mutex.
func (sel selection) evict(ctx context.Context, e *engine) (Evicted, error) {
	done := Evicted{Found: len(sel.refs)}
	// New blocks need disk space, and the WAL is not truncated until the next regular compaction.
	if err := e.cfg.probeDisk(e.dir, max(e.cfg.MinFree, 0)+2*blockSegment); err != nil {
		return done, err
	}
	if err := e.cutOutOfOrder(ctx); err != nil {
		return done, err
	}
	err := e.compactSelected(sel)
	if errors.Is(err, ErrGivenUp) {
		return done, err
	}
	done.Series = countMissing(e.db.Head(), sel.refs)
	e.unsynced.Store(true)
	if err == nil {
		return done, nil
	}
	if done.Series > 0 || !strings.HasPrefix(err.Error(), msgBlockFailed) {
		// The failed eviction may have left a partial record at the end of the WAL, so refuse
		// appends until the TSDB is reopened (see commit).
		e.writing <- struct{}{}
		e.torn = true
		<-e.writing
	}
	return done, err
}

// msgBlockFailed is the prefix of the TSDB's error when it failed to write a block and left the WAL
// unchanged. TestAFullDiskPreventsAnEviction verifies the text against the TSDB.
const msgBlockFailed = "persist head portion: "

// selection is a set of head series.
type selection struct {
	hashes []uint64
	refs   []storage.SeriesRef
}

// selectSeries finds the moved series in the head. The caller holds the cutting mutex, so that
// their chunks are not compacted in the meantime.
func selectSeries(ctx context.Context, head *promtsdb.Head, moved func(hash uint64) bool) (selection, error) {
	var sel selection
	ix, err := promtsdb.NewRangeHead(head, math.MinInt64, math.MaxInt64).Index()
	if err != nil {
		return sel, fmt.Errorf("open head index: %w", err)
	}
	defer ix.Close()
	err = walkHead(ctx, ix, 0, func(ref storage.SeriesRef, hash uint64) {
		if moved(hash) {
			sel.refs = append(sel.refs, ref)
			sel.hashes = append(sel.hashes, hash)
		}
	})
	return sel, err
}

// countMissing returns how many of the series references are no longer in the head.
func countMissing(head *promtsdb.Head, refs []storage.SeriesRef) int {
	ix, err := promtsdb.NewRangeHead(head, math.MinInt64, math.MaxInt64).Index()
	if err != nil {
		return 0
	}
	defer ix.Close()
	builder, n := labels.NewScratchBuilder(16), 0
	for _, ref := range refs {
		if errors.Is(ix.Series(ref, &builder, nil), storage.ErrNotFound) {
			n++
		}
	}
	return n
}

const (
	blockPoll = 20 * time.Millisecond // interval for polling the TSDB for new blocks
	// evictionGrace is how long the TSDB may take to drop evicted series from the head before new
	// queries are paused. Without running queries it finishes sooner.
	evictionGrace = 300 * time.Millisecond
	// The first pause of new queries is twice the interval at which the TSDB checks for open
	// queries. Each further pause is twice as long, up to longestQueryPause.
	firstQueryPause   = time.Second
	longestQueryPause = 8 * time.Second
)

// compactSelected makes the TSDB write the selected series to blocks and drop them. Between these
// steps, the TSDB (v0.317.1) waits until no head query is open. It polls twice per second and does
// not block new queries, so with busy dashboards it would wait forever and prevent all head
// compactions. New queries are therefore paused, initially for one second, and then admitted for an
// equally long time. TestAnEvictionEndsWhileQueriesRun covers this.
func (e *engine) compactSelected(sel selection) error {
	e.blockWritten.Store(false)
	done := make(chan error, 1)
	go func() {
		done <- e.compact(context.Background(), func() error { return e.db.CompactSelectedSeries(sel.refs) })
	}()
	for span := firstQueryPause; ; span = min(2*span, longestQueryPause) {
		for waiting := false; !waiting; {
			before := e.blockWritten.Load()
			if err, ended := waitFor(done, evictionGrace); ended {
				return err
			}
			waiting = before && e.blockWritten.Load()
		}
		pause := make(chan struct{})
		e.queryPause.Store(&pause)
		err, ended := waitFor(done, span)
		close(pause)
		if ended {
			return err
		}
		e.cfg.Log.Debug("eviction of moved series is waiting for running queries", "tenant", e.key.Tenant, "span", span)
		if err, ended := waitFor(done, span); ended {
			return err
		}
	}
}

// awaitQueryPause blocks while an eviction pauses new queries.
func (e *engine) awaitQueryPause() {
	if pause := e.queryPause.Load(); pause != nil {
		<-*pause
	}
}

// waitFor waits up to d for a task's result, and reports whether the task finished.
func waitFor(done <-chan error, d time.Duration) (err error, ended bool) {
	select {
	case err := <-done:
		return err, true
	case <-time.After(d):
		return nil, false
	}
}

func blockIDs(db *promtsdb.DB) map[ulid.ULID]bool {
	all := map[ulid.ULID]bool{}
	for _, b := range db.Blocks() {
		all[b.Meta().ULID] = true
	}
	return all
}

// hasNewBlock reports whether the TSDB has a matching block that is not in old.
func hasNewBlock(db *promtsdb.DB, old map[ulid.ULID]bool, matches func(promtsdb.BlockMeta) bool) bool {
	return slices.ContainsFunc(db.Blocks(), func(b *promtsdb.Block) bool { return !old[b.Meta().ULID] && matches(b.Meta()) })
}
