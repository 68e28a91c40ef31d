package admit

import (
	"bytes"
	"context"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// As memory use grows, writes are refused first, then shares. Each is accepted again slightly below
// its threshold.
func TestWritesAreRefusedBeforeTheMemoryBudgetIsUsedUp(t *testing.T) {
	var held int64
	var log bytes.Buffer
	m := newMemoryGuard(Config{MemoryBudget: 1600, MemoryInUse: func(bool) int64 { return held }}, slog.New(slog.NewTextHandler(&log, nil)))
	now := time.Now()
	for _, c := range []struct {
		held           int64
		writes, shares bool
	}{
		{0, true, true},
		{1199, true, true},
		{1200, false, true},
		{1101, false, true}, // writes stay refused just below their threshold, because of hysteresis
		{1400, false, false},
		{1301, false, false},
		{1299, false, true},
		{1099, true, true},
		{1500, false, false},
		{1000, true, true},
	} {
		held = c.held
		now = now.Add(memoryTick)
		m.Check(now)
		if writes, shares := m.RefusesWrites() == nil, m.RefusesShares() == nil; writes != c.writes || shares != c.shares {
			t.Errorf("%d of 1600 held: writes are taken: %t, shares: %t", c.held, writes, shares)
		}
	}
	if m.closed.Load() != 2 {
		t.Errorf("shut %d times", m.closed.Load())
	}
	if got := strings.Count(log.String(), "\n"); got != 6 {
		t.Errorf("%d lines:\n%s", got, &log)
	}
}

// A process that refuses all requests creates no garbage, so the garbage collector does not run
// unless the guard triggers it.
func TestMemoryGuardRecoversByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var collections atomic.Int64
		var stuck atomic.Bool
		stuck.Store(true)
		m := newMemoryGuard(Config{MemoryBudget: 1000, MemoryInUse: func(collect bool) int64 {
			if collect && collections.Add(1) > 3 {
				stuck.Store(false)
			}
			if stuck.Load() {
				return 900
			}
			return 100
		}}, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { m.Run(ctx); close(done) }()
		<-time.After(memoryTick)
		synctest.Wait()
		if m.RefusesWrites() == nil || m.RefusesShares() == nil {
			t.Error("nothing is refused")
		}
		<-time.After(3 * collectEvery)
		synctest.Wait()
		if got := collections.Load(); got < 3 || got > 4 {
			t.Errorf("%d collections in %v", got, 3*collectEvery)
		}
		<-time.After(2 * collectEvery)
		synctest.Wait()
		if err := m.RefusesWrites(); err != nil {
			t.Error(err)
		}
		cancel()
		<-done
	})
}

// holding256 returns the measured memory use while an extra 256 MiB are allocated.
func holding256(t *testing.T) int64 {
	t.Helper()
	kept := make([]byte, 256<<20)
	defer runtime.KeepAlive(kept)
	return new(heapMeter).inUse(true)
}

func TestRuntimeMemoryExcludesGarbage(t *testing.T) {
	new(heapMeter).inUse(true)
	before := new(heapMeter).inUse(true) // the second collection empties the sync.Pools
	with := holding256(t)
	if with-before < 192<<20 || with-before > 320<<20 {
		t.Errorf("256 MiB more are %d MiB", (with-before)>>20)
	}
	if without := new(heapMeter).inUse(true); without-before > 64<<20 {
		t.Errorf("%d MiB are held of what is garbage", (without-before)>>20)
	}
}
