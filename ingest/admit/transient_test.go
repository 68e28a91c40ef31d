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
	estimate              atomic.Int64 // like blockdir.WritingBytes
	live                  atomic.Int64
	inOrder               atomic.Int64 // number of compactions
	turn                  chan struct{}
}

func (h *collectedHeap) inUse(collect bool) int64 {
	if collect {
		h.live.Store(h.series.Load() + h.late.Load() + h.buffers.Load())
	}
	return h.live.Load()
}

// write writes a block. Like tsdb, it reports no estimate for an urgent one.
func (h *collectedHeap) write(bytes int64, d time.Duration, urgent, collects bool) {
	h.turn <- struct{}{}
	defer func() { <-h.turn }()
	if !urgent {
		h.estimate.Store(bytes)
	}
	h.buffers.Store(bytes)
	h.inUse(collects)
	time.Sleep(d)
	h.buffers.Store(0)
	h.estimate.Store(0)
}

func (h *collectedHeap) CompactOutOfOrder(_ context.Context, worthwhile int64, urgent bool) int64 {
	if late := h.late.Load(); late == 0 || (late < worthwhile && !urgent) {
		return 0
	}
	h.write(100, time.Second, true, true)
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

func TestABlockBetweenTwoChecksCausesNoRefusal(t *testing.T) {
	withCollectedHeap(t, 1150, 0, func(t *testing.T, m *memoryGuard, h *collectedHeap) {
		h.write(100, memoryTick/2, false, true)
		time.Sleep(50 * time.Second)
		require.NoError(t, m.RefusesWrites())
	})
}

func TestAScheduledCompactionStartsNoUrgentOne(t *testing.T) {
	withCollectedHeap(t, 1150, 1, func(t *testing.T, m *memoryGuard, h *collectedHeap) {
		h.write(100, 10*time.Second, false, true)
		time.Sleep(50 * time.Second)
		require.NoError(t, m.RefusesWrites())
	})
}

func TestANewBlockDoesNotEndARefusal(t *testing.T) {
	withCollectedHeap(t, 1210, 0, func(t *testing.T, m *memoryGuard, h *collectedHeap) {
		for range 20 {
			require.Error(t, m.RefusesWrites())
			h.write(150, time.Second, false, false)
			time.Sleep(30 * time.Second)
		}
		require.Positive(t, h.inOrder.Load(), "ten minutes above the limit, in %d refusals", m.closed.Load())
		require.EqualValues(t, 1, m.closed.Load())
	})
}

func TestARefusalThatACompactionHasCausedEndsWithIt(t *testing.T) {
	withCollectedHeap(t, 1190, 0, func(t *testing.T, m *memoryGuard, h *collectedHeap) {
		require.NoError(t, m.RefusesWrites())
		h.write(210, 10*time.Second, false, true)
		time.Sleep(50 * time.Second)
		require.NoError(t, m.RefusesWrites())
	})
}
