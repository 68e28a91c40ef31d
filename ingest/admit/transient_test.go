package admit

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// collectedHeap is like Go's live heap: a block's buffers count from the next collection, until the one after their release.
type collectedHeap struct {
	series, late, buffers atomic.Int64
	estimate              atomic.Int64 // the buffers at the last collection, like blockdir.WritingBytes
	live                  atomic.Int64
	inOrder               atomic.Int64 // number of compactions
	turn                  chan struct{}
}

func (h *collectedHeap) inUse(collect bool) int64 {
	if collect {
		h.live.Store(h.series.Load() + h.late.Load() + h.buffers.Load())
		h.estimate.Store(h.buffers.Load())
	}
	return h.live.Load()
}

// write writes a block, during which a collection may run.
func (h *collectedHeap) write(bytes int64, d time.Duration, collects bool) {
	h.turn <- struct{}{}
	defer func() { <-h.turn }()
	h.buffers.Store(bytes)
	h.inUse(collects)
	time.Sleep(d)
	h.buffers.Store(0)
}

func (h *collectedHeap) CompactOutOfOrder(_ context.Context, worthwhile int64, urgent bool) int64 {
	if late := h.late.Load(); late == 0 || (late < worthwhile && !urgent) {
		return 0
	}
	h.write(100, time.Second, true)
	return h.late.Swap(0)
}

func (h *collectedHeap) CompactInOrder(context.Context, int64) int64 {
	h.inOrder.Add(1)
	return 0
}

// withCollectedHeap runs a guard that refuses writes from 1200, and accepts them again below 1100.
func withCollectedHeap(t *testing.T, series, late int64, test func(*testing.T, *memoryGuard, *collectedHeap)) {
	synctest.Test(t, func(t *testing.T) {
		h := &collectedHeap{turn: make(chan struct{}, 1)}
		h.series.Store(series)
		h.late.Store(late)
		h.inUse(true)
		m := newMemoryGuard(Config{MemoryBudget: 1600, MemoryInUse: h.inUse, Heads: h, TransientMemory: h.estimate.Load}, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { m.Run(ctx) })
		time.Sleep(10*time.Second + memoryTick/10)
		test(t, m, h)
	})
}

func TestAScheduledCompactionCausesNoRefusal(t *testing.T) {
	withCollectedHeap(t, 1199, 0, func(t *testing.T, m *memoryGuard, h *collectedHeap) {
		for i := range 100 {
			h.write(400, time.Duration(i)*time.Second, true)
			time.Sleep(3 * time.Second)
			h.inUse(i%2 == 0)
		}
		require.Zero(t, m.closed.Load())
	})
}

// sharedLimit is a Throttler with a fixed limit.
type sharedLimit struct {
	Throttler
	limit int64
}

func (s sharedLimit) Update(int64) (int64, bool) { return s.limit, false }

func (sharedLimit) RefusesAll() bool { return false }

func TestACompactionOfANoisyTenantRefusesNoOther(t *testing.T) {
	h := &collectedHeap{}
	h.series.Store(1260)
	h.buffers.Store(160)
	h.inUse(true)
	cfg := Config{MemoryBudget: 1600, MemoryInUse: h.inUse, TransientMemory: h.estimate.Load, Tenants: sharedLimit{limit: 1400}}
	m := newMemoryGuard(cfg, slog.New(slog.DiscardHandler))
	m.Check(time.Now())
	require.NoError(t, m.RefusesWrites())
	require.NoError(t, m.RefusesShares())
}

func TestACompactionHidesNoGrowth(t *testing.T) {
	for name, c := range map[string]struct{ series, buffers int64 }{
		"the series alone are too many":   {1200, 100},
		"the process has used its budget": {1190, 410},
	} {
		withCollectedHeap(t, 1000, 0, func(t *testing.T, m *memoryGuard, h *collectedHeap) {
			h.series.Store(c.series)
			h.write(c.buffers, time.Second, true)
			require.Error(t, m.RefusesWrites(), name)
			h.series.Store(1000)
			time.Sleep(2 * collectEvery)
			require.NoError(t, m.RefusesWrites(), name)
		})
	}
}

func TestARefusalEndsWithItsPeakOnANodeThatJustFits(t *testing.T) {
	withCollectedHeap(t, 1190, 0, func(t *testing.T, m *memoryGuard, h *collectedHeap) {
		h.series.Add(50) // such as a WAL replay or a query
		h.inUse(true)
		time.Sleep(time.Second)
		h.series.Add(-50)
		time.Sleep(refusalHold - time.Second)
		require.Error(t, m.RefusesWrites())
		time.Sleep(2 * collectEvery)
		require.NoError(t, m.RefusesWrites())
		time.Sleep(time.Hour)
		require.Zero(t, h.inOrder.Load())
		require.EqualValues(t, 1, m.closed.Load())
	})
}

func TestABlockBetweenTwoChecksCausesNoRefusal(t *testing.T) {
	withCollectedHeap(t, 1150, 0, func(t *testing.T, m *memoryGuard, h *collectedHeap) {
		h.write(100, memoryTick/2, true)
		time.Sleep(50 * time.Second)
		require.NoError(t, m.RefusesWrites())
	})
}

func TestAScheduledCompactionStartsNoUrgentOne(t *testing.T) {
	withCollectedHeap(t, 1150, 1, func(t *testing.T, m *memoryGuard, h *collectedHeap) {
		h.write(100, 10*time.Second, true)
		time.Sleep(50 * time.Second)
		require.EqualValues(t, 1, h.late.Load())
		require.NoError(t, m.RefusesWrites())
	})
}

func TestANewBlockDoesNotEndARefusal(t *testing.T) {
	withCollectedHeap(t, 1210, 0, func(t *testing.T, m *memoryGuard, h *collectedHeap) {
		for range 20 {
			require.Error(t, m.RefusesWrites())
			h.write(150, time.Second, false)
			time.Sleep(30 * time.Second)
		}
		require.Positive(t, h.inOrder.Load(), "ten minutes above the limit, in %d refusals", m.closed.Load())
		require.EqualValues(t, 1, m.closed.Load())
	})
}

func TestARefusalThatACompactionHasCausedEndsWithIt(t *testing.T) {
	withCollectedHeap(t, 1190, 0, func(t *testing.T, m *memoryGuard, h *collectedHeap) {
		require.NoError(t, m.RefusesWrites())
		h.write(410, 10*time.Second, true)
		time.Sleep(50 * time.Second)
		require.NoError(t, m.RefusesWrites())
	})
}

// markedHeap is like Go's live heap beside queries: a collection also counts the garbage that they allocate while it runs.
type markedHeap struct {
	series, reads, garbage int64
	reading                int64
	forced                 int
}

func (h *markedHeap) collect() { h.reading = h.series + h.reads + h.garbage }

func (h *markedHeap) inUse(collect bool) int64 {
	if collect {
		h.forced++
		h.reading = h.series + h.reads
	}
	return h.reading
}

func (h *markedHeap) guard() *memoryGuard {
	cfg := Config{MemoryBudget: 1600, MemoryInUse: h.inUse, TransientMemory: func() int64 { return h.reads }}
	return newMemoryGuard(cfg, slog.New(slog.DiscardHandler))
}

func TestQueriesAndTheirGarbageCauseNoRefusal(t *testing.T) {
	h := &markedHeap{series: 1199}
	m := h.guard()
	now := time.Now()
	for i := range int64(300) {
		h.reads, h.garbage = i%100, i
		h.collect()
		before := h.forced
		for range 5 {
			now = now.Add(memoryTick)
			m.Check(now)
		}
		require.LessOrEqual(t, h.forced-before, 1, "one of Go's collections causes at most one more")
	}
	require.Zero(t, m.closed.Load())
}

func TestQueriesHideNoGrowth(t *testing.T) {
	h := &markedHeap{reads: 100, garbage: 200}
	m := h.guard()
	for h.series = 1000; h.series < 1200; h.series++ {
		h.collect()
		m.Check(time.Now())
		require.NoError(t, m.RefusesWrites())
	}
	h.collect()
	m.Check(time.Now())
	require.Error(t, m.RefusesWrites())
}

func TestNoCollectionIsForcedBelowTheLimitOrAboveTheBudget(t *testing.T) {
	h := &markedHeap{series: 1000, reads: 100, garbage: 199}
	m := h.guard()
	h.collect()
	m.Check(time.Now())
	h.series = 1301
	h.collect()
	m.Check(time.Now())
	require.Error(t, m.RefusesShares())
	require.Zero(t, h.forced)
}
