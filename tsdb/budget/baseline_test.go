package budget

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The node's series use 100 of 256 MiB, which leaves 60 MiB for large reads.
func TestAnotherReadsMemoryIsNotMistakenForSeries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var allocated atomic.Int64
		m := NewMemory(256*mib, func() (uint64, int64) { return 1, 100*mib + allocated.Load() })
		alone, _, err := runQuery(t.Context(), m, "a", 30*mib)
		require.NoError(t, err)
		alone.Close()

		thanos := m.Open("b")
		require.NoError(t, thanos.Charge(55*mib))
		allocated.Store(55 * mib)
		result := make(chan error, 1)
		go func() {
			beside, _, err := runQuery(t.Context(), m, "a", 30*mib)
			beside.Close()
			result <- err
		}()
		synctest.Wait()
		require.Equal(t, 1, m.Waiting())

		require.ErrorIs(t, thanos.Charge(8*mib), ErrMemory)
		allocated.Store(0)
		thanos.Close()
		require.NoError(t, <-result, "the node is idle again")
	})
}

func TestTheParametersOfOtherRequestsAreNotMistakenForSeries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var collections atomic.Uint64
		var allocated atomic.Int64
		m := NewMemory(256*mib, func() (uint64, int64) { return collections.Add(1), 100*mib + allocated.Load() })
		alone, _, err := runQuery(t.Context(), m, "a", 50*mib)
		require.NoError(t, err)
		alone.Close()

		others := m.OpenParameters("b")
		require.NoError(t, others.Charge(16*mib))
		allocated.Store(16 * mib)
		time.Sleep(time.Second)
		time.AfterFunc(time.Second, func() { allocated.Store(0); others.Close() })
		beside, _, err := runQuery(t.Context(), m, "a", 50*mib)
		require.NoError(t, err)
		beside.Close()
	})
}

func TestReadsCountForTwoCollectionsAfterTheirEnd(t *testing.T) {
	var collections uint64
	m := NewMemory(256*mib, func() (uint64, int64) { return collections, 100 * mib })
	ended, running, parameters := m.Open("a"), m.Open("b"), m.OpenParameters("b")
	require.NoError(t, ended.Charge(20*mib))
	require.NoError(t, running.Charge(8*mib))
	require.NoError(t, parameters.Charge(mib))
	ended.Close()
	require.Zero(t, m.Collected(), "no collection has found them")
	collections++
	require.EqualValues(t, 29*mib, m.Collected())
	require.EqualValues(t, 29*mib, m.Collected())
	running.Close()
	parameters.Close()
	collections++
	require.EqualValues(t, 29*mib, m.Collected(), "their points may be in a pool")
	collections++
	require.EqualValues(t, 9*mib, m.Collected())
	collections++
	require.Zero(t, m.Collected())
}
