package memlimit

import (
	"context"
	"math"
	"runtime"
	"runtime/metrics"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAllowedGarbageDependsOnBudgetAndLiveHeap(t *testing.T) {
	for _, c := range []struct {
		budget, live int64
		percent      int
	}{
		{16 << 30, 16 << 20, 800},
		{16 << 30, 128 << 20, 100},
		{16 << 30, 4 << 30, 100},
		{1 << 30, 32 << 20, 200},
		{128 << 20, 32 << 20, 100},
		{16 << 30, 0, 12800}, // the live heap is 0 before the first collection
	} {
		if got := newGCTuner(c.budget).percentFor(c.live); got != c.percent {
			t.Errorf("%d MiB of %d MiB alive: %d%% of that may be garbage, want %d%%", c.live>>20, c.budget>>20, got, c.percent)
		}
	}
}

// TestTheGCWaitsForMoreGarbage checks the heap goal that the Go runtime reports.
func TestTheGCWaitsForMoreGarbage(t *testing.T) {
	goal := func() uint64 {
		s := []metrics.Sample{{Name: "/gc/heap/goal:bytes"}}
		metrics.Read(s)
		return s[0].Value.Uint64()
	}
	runtime.GC()
	before := goal()
	g := newGCTuner(64 << 30)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); g.run(ctx) }()
	for goal() < maxGarbageBytes*9/10 && t.Context().Err() == nil {
		runtime.Gosched()
	}
	cancel()
	<-done
	if after := goal(); after > 2*before+maxGarbageBytes/4 {
		t.Errorf("the collector waits for %d MiB still, %d before", after>>20, before>>20)
	}
}

func TestGarbageIsCollectedSoonerTheFasterItGrows(t *testing.T) {
	const live = 1000 << 20
	for perSecond, want := range map[int64]time.Duration{
		0:          time.Hour, // never
		live / 200: 42 * time.Second,
		live / 12:  6 * time.Second,
		100 * live: minCollectionPause,
	} {
		var m garbageMeter
		h := heap{live: live, objects: live + perSecond, goal: math.MaxInt64, collections: 1}
		elapsed := gcTunerInterval
		for ; elapsed < time.Hour && !m.isDue(h); elapsed += gcTunerInterval {
			h.objects += perSecond
		}
		require.Equal(t, want, elapsed, "%d MiB per second", perSecond>>20)
		h.collections++
		require.False(t, m.isDue(h), "after a collection")
	}
}

func TestNoCollectionIsForcedWhileGoMayRunItsOwn(t *testing.T) {
	const live = 100 << 20
	m := garbageMeter{collections: 1, elapsed: time.Minute}
	h := heap{live: live, objects: live * 19 / 10, goal: 2 * live, collections: 1}
	for range minCollectionPause/gcTunerInterval - 1 {
		require.False(t, m.isDue(h))
	}
	require.True(t, m.isDue(h), "the allocations have stopped before Go started a collection")
}

var garbage []byte

func TestTheGarbageOfABurstIsReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		runtime.GC()
		go newGCTuner(64 << 30).run(ctx)
		synctest.Wait()
		const burst = maxGarbageBytes / 4
		garbage = make([]byte, burst)
		garbage = nil
		require.Greater(t, readHeap().objects, int64(burst))
		time.Sleep(2 * minCollectionPause)
		s := []metrics.Sample{{Name: "/memory/classes/heap/free:bytes"}}
		metrics.Read(s)
		require.Less(t, readHeap().objects+int64(s[0].Value.Uint64()), int64(burst/2))
	})
}
