package memlimit

import (
	"context"
	"runtime/debug"
	"time"

	"github.com/muster-metrics/muster/tsdb/memory"
)

// gcTuner decides when garbage is collected.
//
// By default Go starts a collection when the heap has doubled since the previous collection. That is too late for a
// node at an ordinary load: it allocates slowly, so half of its memory is garbage that would be cheap to collect. The
// tuner starts a collection when enough garbage has stayed for long enough; see garbageMeter.
//
// It is too early for a busy node with a small heap, which would collect every second to free a few megabytes. Each
// collection uses a quarter of the CPUs and delays writes, by up to half a second on a third of a CPU. The tuner
// therefore raises GOGC so that Go allows maxGarbage bytes of garbage.
type gcTuner struct {
	maxGarbage int64
}

const (
	// maxGarbageBytes caps memory.Garbage.
	maxGarbageBytes  = 128 << 20
	minLiveBytes     = 1 << 20 // the live heap is 0 before the first collection
	gcTunerInterval  = time.Second
	defaultGCPercent = 100 // Go's default GOGC
	// collectionPrice is the sum at which a garbageMeter is due. Raising it trades memory for CPU time.
	collectionPrice = 0.6
	// minCollectionPause protects a busy node with a small heap.
	minCollectionPause = 5 * time.Second
)

func newGCTuner(budget int64) *gcTuner {
	return &gcTuner{maxGarbage: min(memory.Garbage.Of(budget), maxGarbageBytes)}
}

// run adjusts GOGC and starts collections until ctx is canceled.
func (g *gcTuner) run(ctx context.Context) {
	defer debug.SetGCPercent(debug.SetGCPercent(defaultGCPercent))
	tick := time.NewTicker(gcTunerInterval)
	defer tick.Stop()
	var meter garbageMeter
	for percent := defaultGCPercent; ; {
		h := readHeap()
		if meter.isDue(h) {
			debug.FreeOSMemory() // unlike runtime.GC, it returns the free pages to the kernel at once
			h = readHeap()
		}
		if p := g.percentFor(h.live); p != percent {
			debug.SetGCPercent(p)
			percent = p
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// percentFor returns the GOGC value for a live heap of the given size in bytes.
func (g *gcTuner) percentFor(live int64) int {
	return int(max(g.maxGarbage*100/max(live, minLiveBytes), defaultGCPercent))
}

// heap describes the Go heap. Sizes are in bytes.
type heap struct {
	live        int64 // found in use by the last collection
	objects     int64 // including garbage
	goal        int64 // heap size at which Go's next collection should end
	collections uint64
}

func readHeap() heap {
	s := memory.Read()
	return heap{live: s.Live, objects: s.Objects, goal: s.Goal, collections: s.Collections}
}

// earliestTrigger is the share of the way from the live heap to the goal at which Go may start a collection.
const earliestTrigger = 0.7

// isNearGoal reports whether Go may have started a collection.
func (h heap) isNearGoal() bool {
	return float64(h.objects-h.live) >= earliestTrigger*float64(h.goal-h.live)
}

// garbageMeter sums, for each second since the last collection, the square of the garbage's share of the live heap.
// The share matters because a collection's CPU time is proportional to the live heap. The square lets a peak, which
// decides the size of a machine, weigh more than a long time with little garbage.
//
// A node that allocates 0.5 % of its heap per second collects every 40 s, at 20 % of garbage. A head compaction
// allocates 8 % per second, and reaches 50 %. From 20 % per second, Go's own collections come first.
type garbageMeter struct {
	collections uint64
	elapsed     time.Duration
	sum         float64
	nearGoal    bool // whether the heap has come near its goal since the last collection
}

// isDue adds one gcTunerInterval, and reports whether a collection is due.
func (m *garbageMeter) isDue(h heap) bool {
	if h.collections != m.collections { // the objects may still include the garbage that this collection has found
		*m = garbageMeter{collections: h.collections, elapsed: gcTunerInterval}
		return false
	}
	// Let Go's own collection finish. A forced one would follow it at once, and delay writes for twice as long.
	if h.isNearGoal() && !m.nearGoal {
		m.nearGoal = true
		m.elapsed = 0
	}
	share := float64(max(h.objects-h.live, 0)) / float64(max(h.live, minLiveBytes))
	m.sum += share * share * gcTunerInterval.Seconds()
	m.elapsed += gcTunerInterval
	return m.sum >= collectionPrice && m.elapsed >= minCollectionPause
}
