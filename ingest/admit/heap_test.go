package admit

import (
	"runtime/debug"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

type link struct {
	next *link
	_    [56]byte
}

var garbage atomic.Pointer[[4 << 20]byte]

func TestAForcedCollectionCountsNoGarbageThatIsAllocatedMeanwhile(t *testing.T) {
	const held = 64 << 20
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	var meter heapMeter
	meter.inUse(true) // empties the sync.Pools
	empty := meter.inUse(true)
	var list *link // takes long to mark
	for range held / 64 {
		list = &link{next: list}
	}
	var done atomic.Bool
	var allocating sync.WaitGroup
	allocating.Go(func() {
		for !done.Load() {
			garbage.Store(new([4 << 20]byte))
			time.Sleep(time.Millisecond)
		}
	})
	defer allocating.Wait()
	defer done.Store(true)
	for range 5 {
		require.InDelta(t, held, meter.inUse(true)-empty, held/4)
		require.InDelta(t, held, meter.inUse(false)-empty, held/4, "the result lasts until the next collection")
	}
	require.NotNil(t, list)
}

func TestCollectionsWithoutAPauseCountGrowthButNoGarbage(t *testing.T) {
	before := heapReading{collections: 7, allocated: 5000, freed: 4300}
	garbage := heapReading{collections: 9, allocated: 5400, freed: 4500, live: 900}
	require.EqualValues(t, 700, liveAtStart(before, garbage))
	growth := heapReading{collections: 9, allocated: 5400, freed: 4300, live: 1100}
	require.EqualValues(t, 900, liveAtStart(before, growth))
}
