package budget

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// spillingNode returns a node whose disk has space for one segment, and the read that uses it.
func spillingNode(t *testing.T) (*Memory, *Account) {
	m := node(0)
	m.SpillTo(SpillConfig{Dir: t.TempDir(), HasSpace: func(bytes int64) bool { return bytes+m.Spilled() <= segmentBytes }})
	holder := m.Open("slow")
	require.NotNil(t, holder.Spill(make([]byte, mib)))
	t.Cleanup(holder.Close)
	return m, holder
}

// waitForDisk starts a query that needs the disk space of another read, and sends its account once it
// is admitted.
func waitForDisk(ctx context.Context, t *testing.T, m *Memory, tenant string, admitted chan<- *Account) {
	t.Helper()
	failed := m.OpenQuery(tenant)
	require.Nil(t, failed.Spill(make([]byte, mib)))
	require.ErrorIs(t, failed.Charge(m.MaxPerRead()+1), ErrBusy)
	go func() {
		if a, err := m.Wait(ctx, failed); err == nil {
			admitted <- a
		}
	}()
	synctest.Wait()
}

func TestAQueryThatWaitsForDiskSpaceDoesNotDelayQueriesThatNeedNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _ := spillingNode(t)
		waitForDisk(t.Context(), t, m, "a", make(chan *Account, 1))
		other := m.OpenQuery("b")
		defer other.Close()
		require.NoError(t, other.Charge(2*smallRead), "nearly all memory is free")
	})
}

// Queries that start together take each other's disk space again.
func TestQueriesThatWaitForDiskSpaceAreAdmittedOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, holder := spillingNode(t)
		admitted := make(chan *Account, 2)
		waitForDisk(t.Context(), t, m, "a", admitted)
		waitForDisk(t.Context(), t, m, "b", admitted)
		holder.Close()
		synctest.Wait()
		require.Equal(t, 1, len(admitted))
	})
}
