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
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// Evicted is the result of EvictMoved.
type Evicted struct {
	// Found is the number of moved series in the head.
	Found int
	// Series is how many of them were dropped. The others received a sample meanwhile, and
	// stay until the normal cut.
	Series int
}

// EvictMoved writes series whose slots have moved to another node to blocks, and drops them from
// memory, before the time of their window. If there are not more than threshold, they stay
// until the normal cut. moved gets the xxhash64 of a series' canonical labels, as a share
// has it.
//
// The caller knows that these series receive no more samples. If one does, as after a move
// that was reverted, nothing is lost: a series with a new sample stays, and one that was
// dropped is created again.
//
// A tenant that is not open has nothing in memory. ctx ends the search and the out-of-order
// cut; what follows is always finished.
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
		d.cfg.Log.Info("series that moved away were written to blocks", "tenant", key.Tenant, "moved", done.Found, "dropped", done.Series,
			"left", e.db.Head().NumSeries(), "took", time.Since(began).Round(time.Millisecond))
	}
	return done, nil
}

// evictMoved works in steps. After a crash:
//
//  1. in the search: nothing has changed.
//  2. in the out-of-order cut: see cutOutOfOrder. Without it series with late samples stay.
//  3. while a block is written for each window: the next start removes an incomplete one. The
//     samples of a complete one are in the head, too, and are read once. It has the hint
//     from-selected-series, so that the next start keeps the log.
//  4. while series are dropped from memory: the next start has them from the log.
//  5. while their tombstones are logged: series without one are in the head again. They are
//     written to a second block later, which does no harm.
//
// The TSDB (v0.316.0) drops a series only if it got no sample since step 3 began and has none
// out of order.
func (e *engine) evictMoved(ctx context.Context, threshold int, moved func(hash uint64) bool) (Evicted, error) {
	// The number of series is known at once; the search reads each of them.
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
	// New blocks need space, and the log is truncated only at the next cut.
	if err := e.cfg.probeDisk(e.dir, max(e.cfg.MinFree, 0)+2*blockSegment); err != nil {
		return done, err
	}
	if err := e.cutOutOfOrder(ctx); err != nil {
		return done, err
	}
	err = e.compactSelected(sel)
	if errors.Is(err, ErrGivenUp) {
		return done, err
	}
	done.Series = countMissing(e.db.Head(), sel.refs)
	e.unsynced.Store(true)
	if err == nil {
		return done, nil
	}
	if done.Series > 0 || !strings.HasPrefix(err.Error(), msgBlockFailed) {
		// Half a record may be in the log (see commit).
		e.writing <- struct{}{}
		e.torn = true
		<-e.writing
	}
	return done, err
}

// msgBlockFailed begins the TSDB's error if it could not write a block and has not changed
// its log. TestAFullDiskPreventsAnEviction checks it against the TSDB.
const msgBlockFailed = "persist head portion: "

// selection is a set of series of the head.
type selection struct {
	refs []storage.SeriesRef
	// newest is when the newest chunk of these series begins: it is in the last block.
	newest int64
}

// selectSeries finds the moved series. The caller holds cutting, so that their chunks stay
// in their windows.
func selectSeries(ctx context.Context, head *promtsdb.Head, moved func(hash uint64) bool) (selection, error) {
	sel := selection{newest: math.MinInt64}
	ix, err := promtsdb.NewRangeHead(head, math.MinInt64, math.MaxInt64).Index()
	if err != nil {
		return sel, fmt.Errorf("look at the head: %w", err)
	}
	defer ix.Close()
	builder := labels.NewScratchBuilder(16)
	var metas []chunks.Meta
	err = walkHead(ctx, ix, 0, func(ref storage.SeriesRef, hash uint64) {
		if !moved(hash) || ix.Series(ref, &builder, &metas) != nil {
			return // not moved, or removed meanwhile
		}
		if len(metas) > 0 {
			sel.newest = max(sel.newest, metas[len(metas)-1].MinTime)
		}
		sel.refs = append(sel.refs, ref)
	})
	return sel, err
}

// countMissing counts the references that the head no longer knows.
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
	blockPoll = 20 * time.Millisecond // interval at which new blocks are looked for
	// evictionGrace is how long the TSDB may take to drop the series before new queries
	// wait for it. Without queries it takes less.
	evictionGrace = 300 * time.Millisecond
	// New queries wait for twice the interval at which the TSDB checks for open ones, and each
	// time twice as long, up to the last value.
	firstQueryPause   = time.Second
	longestQueryPause = 8 * time.Second
)

// compactSelected makes the TSDB write the blocks and drop the series. In between, the TSDB
// (v0.316.0) waits for a moment without an open query of the head. It checks twice a second
// and does not hold new queries back: with busy dashboards that moment never comes, and no
// window can be cut until then. So new queries wait, first for a second, and are then let
// through for as long as they waited. TestAnEvictionEndsWhileQueriesRun checks it.
func (e *engine) compactSelected(sel selection) error {
	old, done := blockIDs(e.db), make(chan error, 1)
	go func() {
		done <- e.compact(context.Background(), func() error { return e.db.CompactSelectedSeries(sel.refs) })
	}()
	// The last block is complete, and so are all before it.
	last := func(m promtsdb.BlockMeta) bool {
		return m.Compaction.FromSelectedSeries() && m.MinTime <= sel.newest && sel.newest < m.MaxTime
	}
	for !hasNewBlock(e.db, old, last) {
		if err, ended := waitFor(done, blockPoll); ended {
			return err
		}
	}
	if err, ended := waitFor(done, evictionGrace); ended {
		return err
	}
	for span := firstQueryPause; ; span = min(2*span, longestQueryPause) {
		e.readers.Lock()
		err, ended := waitFor(done, span)
		e.readers.Unlock()
		if ended {
			return err
		}
		e.cfg.Log.Debug("dropping moved series waits for queries to end", "tenant", e.key.Tenant, "span", span)
		if err, ended := waitFor(done, span); ended {
			return err
		}
	}
}

// waitFor waits for the end of a task, for at most d.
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

// hasNewBlock says whether the TSDB has a block that is not in old and matches.
func hasNewBlock(db *promtsdb.DB, old map[ulid.ULID]bool, matches func(promtsdb.BlockMeta) bool) bool {
	return slices.ContainsFunc(db.Blocks(), func(b *promtsdb.Block) bool { return !old[b.Meta().ULID] && matches(b.Meta()) })
}
