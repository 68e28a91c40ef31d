package budget

import (
	"runtime"
	"runtime/debug"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAReadThatEndsJustAfterACollectionCountsForTheNext(t *testing.T) {
	const size = 32 * mib
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	m := NewMemory(1024*mib, nil)
	runtime.GC()
	runtime.GC()
	_, empty := processUsage()
	var points sync.Pool // like that of the PromQL engine

	read := m.Open("a")
	require.NoError(t, read.Charge(size))
	buffer := new([size]byte)
	runtime.GC()
	points.Put(buffer)
	read.Close()
	require.EqualValues(t, size, m.Collected()) // the memory guard's next tick

	runtime.GC() // the memory guard confirms its reading
	_, used := processUsage()
	require.Less(t, used-m.Collected()-empty, int64(size/2), "the read's points count as series")
	runtime.KeepAlive(&points)
}
