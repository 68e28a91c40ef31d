package blockdir

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestABlockCountsForTheCollectionsThatMayHaveSeenIt(t *testing.T) {
	var m writingMemory
	require.Zero(t, m.add(100, 0), "no collection has seen the block")
	require.EqualValues(t, 100, m.add(0, 1))
	require.EqualValues(t, 100, m.add(-100, 5), "the live heap still includes the buffers")
	for range 10 {
		m.add(30, 6)
		require.EqualValues(t, 100, m.add(-30, 6), "a collection may have been running at the block's end")
	}
	require.EqualValues(t, 30, m.add(0, 7), "blocks were written one after the other")
	require.Zero(t, m.add(0, 8))
}

func TestAWriterCountsUntilItIsClosed(t *testing.T) {
	w, err := NewWriter(t.TempDir(), 1<<20)
	require.NoError(t, err)
	runtime.GC()
	require.GreaterOrEqual(t, WritingBytes(), int64(bufferBytes))
	require.NoError(t, w.Close())
	runtime.GC()
	runtime.GC()
	require.Zero(t, WritingBytes())
}
