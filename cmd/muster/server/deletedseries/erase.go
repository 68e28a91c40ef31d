package deletedseries

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

const (
	// maxUnfinished limits the number of tenants in a heartbeat.
	maxUnfinished = 32
	// retryPause is the pause after a failure, which may have cost a block's rewrite.
	retryPause = 30 * time.Second
)

// Eraser erases final deletions from this node's disk, one tenant at a time.
type Eraser struct {
	Config
	Storage tsdb.Eraser

	progress atomic.Pointer[clusterpb.Erasure]
}

// attempt is the result of a call of tsdb.Eraser.Erase.
type attempt struct {
	erased map[uint64]uint64
	reason string
	at     time.Time
}

// Progress returns the report for heartbeats, or nil. The caller must not modify it.
func (e *Eraser) Progress() *clusterpb.Erasure { return e.progress.Load() }

// Run erases deletions until ctx ends.
func (e *Eraser) Run(ctx context.Context) error {
	failed := map[tsdb.Key]attempt{}
	e.eachRound(ctx, func(revision uint64, tenants []*clusterpb.Tenant) {
		maps.DeleteFunc(failed, func(_ tsdb.Key, a attempt) bool { return time.Since(a.at) >= retryPause })
		var all []*clusterpb.UnfinishedErasure
		for _, t := range tenants {
			a, paused := failed[keyOf(t)]
			if !paused {
				erased, err := e.Storage.Erase(ctx, keyOf(t))
				wait, waits := errors.AsType[tsdb.ErasureWait](err)
				a = (attempt{erased, string(wait), time.Now()})
				if err != nil && !waits && ctx.Err() == nil {
					e.Log.Error("failed to erase deleted series, retrying", "tenant", t.GetId(), "err", err)
					a.reason = "erasure has failed: see the node's log"
					failed[keyOf(t)] = a
				}
			}
			if from := firstUnerased(t, a.erased); from != 0 {
				all = append(all, &clusterpb.UnfinishedErasure{Incarnation: t.GetIncarnation(), From: from, Reason: a.reason})
			}
		}
		e.progress.Store(progressOf(revision, all))
	})
	return nil
}

// firstUnerased returns the lowest revision at which a deletion that is not erased became final, or 0.
func firstUnerased(t *clusterpb.Tenant, erased map[uint64]uint64) (from uint64) {
	for _, d := range t.GetDeletions().GetRecords() {
		if final := d.GetFinal(); final != 0 && erased[d.GetId()] != final {
			from = min(cmp.Or(from, final), final)
		}
	}
	return from
}

// progressOf returns a report of bounded size, which ends before the first deletion that it cannot list.
func progressOf(revision uint64, all []*clusterpb.UnfinishedErasure) *clusterpb.Erasure {
	slices.SortStableFunc(all, func(a, b *clusterpb.UnfinishedErasure) int { return cmp.Compare(a.GetFrom(), b.GetFrom()) })
	if len(all) > maxUnfinished {
		revision, all = all[maxUnfinished].GetFrom()-1, all[:maxUnfinished]
	}
	return &clusterpb.Erasure{Through: revision, Unfinished: all}
}
