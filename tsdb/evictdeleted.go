package tsdb

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/tsdb/deleted"
)

// deletedEvictions records when an engine must evict deleted series. The cutting mutex guards ids and notBefore.
type deletedEvictions struct {
	ids       []uint64    // the deletions of the last eviction
	again     atomic.Bool // whether that eviction failed, or deleted samples have arrived since
	notBefore time.Time
}

// evictionsPerWindow limits the repeated evictions in one block duration, because each of them adds blocks.
const evictionsPerWindow = 24

// EvictDeleted removes the series whose newest sample is deleted from the tenant's series limit and head. Their
// samples go to blocks, so that the deletion can be undone; see evictMoved for crashes. Call it periodically:
// it does nothing while the head is being compacted, or if nothing has changed.
func (r Relief) EvictDeleted(ctx context.Context, key Key) (err error) {
	r.d.ifOpen(key, func(e *engine) {
		if !e.cutting.TryLock() {
			return
		}
		defer e.cutting.Unlock()
		set, last := e.cfg.Deletions(key), &e.deletedEvictions
		isNew := slices.ContainsFunc(set, func(r deleted.Record) bool { return !slices.Contains(last.ids, r.ID) })
		if !isNew && (!last.again.Load() || e.cfg.Now().Before(last.notBefore)) {
			return
		}
		last.ids, last.notBefore = nil, e.cfg.Now().Add(e.cfg.BlockDuration/evictionsPerWindow)
		for _, r := range set {
			last.ids = append(last.ids, r.ID)
		}
		last.again.Store(false)
		if err = e.evictEnded(ctx, set); err != nil {
			last.again.Store(true)
			err = fmt.Errorf("evict deleted series of %s: %w", key, err)
		}
	})
	return err
}

// evictEnded frees the series limit first, because writing blocks takes longer and needs disk space. The caller
// holds the cutting mutex.
func (e *engine) evictEnded(ctx context.Context, set deleted.Set) error {
	if err := e.awaitAppend(ctx); err != nil {
		return err
	}
	var sel selection
	err := e.run(func() error {
		ended, err := e.endedSeries(ctx, set)
		if len(ended) > 0 {
			sel, err = selectSeries(ctx, e.db.Head(), func(hash uint64) bool { return ended[hash] })
		}
		return err
	})
	if err != nil || len(sel.refs) == 0 {
		return err
	}
	if err := e.uncountAll(sel.refs, false); err != nil {
		return err
	}
	done, err := sel.evict(ctx, e)
	if err == nil {
		e.recallFetched() // the head can no longer refuse a second value for these series
		e.cfg.Log.Info("evicted deleted series to blocks", "tenant", e.key.Tenant, "deleted", done.Found, "dropped", done.Series)
	}
	return err
}

// uncountAll excludes head series from the quota. The caller holds the cutting mutex.
func (e *engine) uncountAll(refs []storage.SeriesRef, areRefused bool) error {
	ix, err := e.db.Head().Index()
	if err != nil {
		return fmt.Errorf("open head index: %w", err)
	}
	defer ix.Close()
	var builder labels.ScratchBuilder
	for _, ref := range refs {
		if ix.Series(ref, &builder, nil) == nil { // otherwise the series has left the head and the counts
			e.counter.uncount(ref, builder.Labels(), areRefused)
		}
	}
	return nil
}

// awaitAppend waits for a running append, which may not know the newest deletions. It fails if the WAL is unusable.
func (e *engine) awaitAppend(ctx context.Context) error {
	if err := e.lockWriting(ctx); err != nil {
		return err
	}
	defer func() { <-e.writing }()
	if e.torn {
		return fmt.Errorf("WAL must be reopened after a failed write: %w", ErrNotReady)
	}
	return nil
}
