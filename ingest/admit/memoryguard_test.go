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

// fakeHeads models a heap in which compacted samples count until the next garbage collection.
type fakeHeads struct{ other, late, series, garbage atomic.Int64 }

func (h *fakeHeads) CompactOutOfOrder(_ context.Context, worthwhile int64, urgent bool) int64 {
	if h.late.Load() < worthwhile && !urgent {
		return 0
	}
	return h.free(&h.late)
}

func (h *fakeHeads) CompactInOrder(context.Context, int64) int64 { return h.free(&h.series) }

// free compacts one head of at most 100 bytes.
func (h *fakeHeads) free(of *atomic.Int64) int64 {
	n := min(of.Load(), 100)
	h.garbage.Add(n)
	of.Add(-n)
	return n
}

func (h *fakeHeads) inUse(collect bool) int64 {
	if collect {
		h.garbage.Store(0)
	}
	return h.other.Load() + h.late.Load() + h.series.Load() + h.garbage.Load()
}

func withGuard(t *testing.T, test func(*testing.T, *memoryGuard, *fakeHeads)) {
	synctest.Test(t, func(t *testing.T) {
		h := &fakeHeads{}
		m := newMemoryGuard(Config{MemoryBudget: 1600, MemoryInUse: h.inUse, Heads: h}, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { m.Run(ctx) })
		test(t, m, h)
	})
}

func TestABacklogIsCompactedBeforeWritesAreRefused(t *testing.T) {
	withGuard(t, func(t *testing.T, m *memoryGuard, h *fakeHeads) {
		h.series.Store(700)
		h.late.Store(299)
		time.Sleep(time.Hour)
		require.EqualValues(t, 299, h.late.Load(), "below five eighths of the budget, nothing is compacted early")
		for range 100 {
			h.late.Add(100)
			time.Sleep(time.Second)
		}
		require.Zero(t, m.closed.Load())
		require.EqualValues(t, 700, h.series.Load())
	})
}

func TestInOrderHeadsAreCompactedAfterAMinuteOfRefusals(t *testing.T) {
	withGuard(t, func(t *testing.T, m *memoryGuard, h *fakeHeads) {
		h.series.Store(1190)
		time.Sleep(time.Hour)
		for range 3 { // short peaks, as of queries, do not add up
			h.other.Store(300)
			time.Sleep(inOrderAfter - time.Second)
			require.Error(t, m.RefusesWrites())
			h.other.Store(-100)
			time.Sleep(time.Second)
		}
		require.EqualValues(t, 1190, h.series.Load())

		h.other.Store(300)
		h.late.Store(5)
		time.Sleep(inOrderAfter + 10*time.Second)
		require.NoError(t, m.RefusesWrites())
		require.Zero(t, h.late.Load())
		require.EqualValues(t, 790, h.series.Load(), "the compactions stop when writes are accepted")
	})
}

func TestCachesAreClearedBeforeWritesAreRefused(t *testing.T) {
	h, cleared := &fakeHeads{}, false
	m := newMemoryGuard(Config{MemoryBudget: 1600, MemoryInUse: h.inUse, ClearCaches: func() { cleared = true }}, slog.New(slog.DiscardHandler))
	for _, used := range []int64{1099, 1100} {
		h.other.Store(used)
		m.Check(time.Now())
		require.Equal(t, used == 1100, cleared)
		require.NoError(t, m.RefusesWrites())
	}
}

func TestMemoryIsCheckedRarelyOnlyFarBelowTheThresholds(t *testing.T) {
	m := newMemoryGuard(Config{MemoryBudget: 16 << 30}, slog.New(slog.DiscardHandler))
	for used, want := range map[int64]time.Duration{1 << 30: time.Second, 6 << 30: memoryTick, 20 << 30: memoryTick} {
		m.used.Store(used)
		require.Equal(t, want, m.pause(memoryTick))
	}
}
