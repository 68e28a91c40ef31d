package admit

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheGarbageOfQueriesProlongsNoRefusal(t *testing.T) {
	h := &markedHeap{series: 1200}
	m := h.guard()
	now := time.Now()
	h.collect()
	m.Check(now)
	require.Error(t, m.RefusesWrites())

	h.series = 1150 // 72 % of the budget
	h.garbage = 100
	for tick := range 10 * time.Minute / memoryTick {
		if tick%30 == 5 { // Go collects every three seconds
			h.collect()
		}
		now = now.Add(memoryTick)
		m.Check(now)
	}
	require.NoError(t, m.RefusesWrites(), "the series have been below the limit for ten minutes")
}

// lastReading is a Throttler that records its input. Its limit is that of a node with several tenants.
type lastReading struct {
	sharedLimit
	used int64
}

func (r *lastReading) Update(used int64) (int64, bool) {
	r.used = used
	return 1250, false
}

func TestGarbageThatReplacesReadsStopsNoTenant(t *testing.T) {
	const stopsTenants = 1200
	h := &markedHeap{series: 1160, reads: 70, garbage: 50}
	tenants := &lastReading{}
	cfg := Config{MemoryBudget: 1600, MemoryInUse: h.inUse, TransientMemory: func() int64 { return h.reads }, Tenants: tenants}
	m := newMemoryGuard(cfg, slog.New(slog.DiscardHandler))
	now := time.Now()
	h.collect()
	m.Check(now)
	require.Less(t, tenants.used-h.reads, int64(stopsTenants))

	h.reads = 5
	h.garbage = 65
	h.collect()
	m.Check(now.Add(time.Minute))
	require.Less(t, tenants.used-h.reads, int64(stopsTenants))
}

func TestForcedCollectionsTakeLittleOfTheTimeWhileWritesAreAccepted(t *testing.T) {
	const duration = time.Minute
	h := &markedHeap{series: 1150, garbage: 100}
	m := h.guard()
	now := time.Now()
	for tick := range duration / memoryTick {
		if tick%3 == 0 { // Go collects often, because little headroom is left
			h.collect()
		}
		now = now.Add(memoryTick)
		m.Check(now)
		require.NoError(t, m.RefusesWrites())
	}
	require.LessOrEqual(t, h.forced, int(duration/collectEvery)+1)
}
