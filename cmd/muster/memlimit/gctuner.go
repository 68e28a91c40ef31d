package memlimit

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// gcTuner makes garbage collection less frequent while the heap is small.
//
// By default Go starts a collection when the heap has doubled since the previous collection. A node
// with a small live heap, as in a new cluster, would collect every few seconds to free a few
// megabytes. Each collection uses a quarter of the CPUs and delays writes, by up to half a second
// on a third of a CPU. The tuner therefore raises GOGC so that maxGarbage bytes of garbage are
// always allowed.
type gcTuner struct {
	maxGarbage int64
	percent    int // current GOGC value
}

const (
	// The garbage that may accumulate between two collections is the memory budget divided by
	// garbageDivisor, but at most maxGarbageBytes. Larger heaps are collected rarely enough with
	// the default GOGC.
	garbageDivisor   = 16
	maxGarbageBytes  = 128 << 20
	gcTunerInterval  = 250 * time.Millisecond
	defaultGCPercent = 100 // Go's default GOGC
)

func newGCTuner(budget int64) *gcTuner {
	return &gcTuner{maxGarbage: min(budget/garbageDivisor, maxGarbageBytes), percent: defaultGCPercent}
}

// run adjusts GOGC to the size of the live heap until ctx is canceled.
func (g *gcTuner) run(ctx context.Context) {
	defer debug.SetGCPercent(debug.SetGCPercent(defaultGCPercent))
	tick := time.NewTicker(gcTunerInterval)
	defer tick.Stop()
	for {
		if p := g.percentFor(liveHeap()); p != g.percent {
			debug.SetGCPercent(p)
			g.percent = p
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
	return int(max(g.maxGarbage*100/max(live, 1<<20), defaultGCPercent))
}

// liveHeap returns the number of heap bytes that the last garbage collection found in use.
func liveHeap() int64 {
	s := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(s)
	return int64(s[0].Value.Uint64())
}
