package budget

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// runQuery charges a query in steps of 1 MiB up to its size, as the query API does, and returns its
// account and the number of attempts.
func runQuery(ctx context.Context, m *Memory, tenant string, size int64) (a *Account, attempts int, err error) {
	for a, attempts = m.OpenQuery(tenant), 1; a.Charged() < size; {
		if err = a.Charge(mib); err == nil {
			continue
		} else if !IsBusyStatus(StatusError(ctx, "read", err)) {
			a.Close()
			return nil, attempts, err
		}
		attempts++
		if a, err = m.Wait(ctx, a); err != nil {
			return nil, attempts, err
		}
	}
	return a, attempts, nil
}

// allocatingNode is like node, but its reads allocate all the memory that they reserve.
func allocatingNode(base int64) (m *Memory) {
	m = NewMemory(256*mib, func() (uint64, int64) { return 1, base + m.charged + m.parameters })
	return m
}

// hold charges a query that must not have to wait.
func hold(t *testing.T, m *Memory, tenant string, size int64) *Account {
	t.Helper()
	a := m.OpenQuery(tenant)
	require.NoError(t, a.Charge(size))
	return a
}

// enqueue starts a query of a known size that must wait, and sends its account once it is admitted.
func enqueue(t *testing.T, m *Memory, tenant string, size int64, admitted chan<- *Account) {
	t.Helper()
	failed := m.OpenQuery(tenant)
	require.ErrorIs(t, failed.Charge(size), ErrBusy)
	go func() {
		if a, err := m.Wait(t.Context(), failed); err == nil {
			admitted <- a
		}
	}()
	synctest.Wait()
}

func TestWaitingQueriesTakeTurnsByTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, admitted := node(0), make(chan *Account, 8)
		first := hold(t, m, "x", 60*mib)
		defer hold(t, m, "y", 40*mib).Close()
		for _, tenant := range []string{"a", "a", "a", "b", "b", "c"} {
			enqueue(t, m, tenant, 50*mib, admitted)
		}
		require.Equal(t, 6, m.Waiting())
		used, refused := m.Used()
		require.EqualValues(t, 100*mib, used, "waiting queries hold nothing")
		require.Zero(t, refused)
		require.ErrorIs(t, m.OpenQuery("d").Charge(5*mib), ErrBusy, "a large query does not overtake")
		hold(t, m, "a", smallRead).Close()

		first.Close()
		order := ""
		for range 6 {
			a := <-admitted
			order += a.tenant
			a.Close()
		}
		require.Equal(t, "abcaba", order)
	})
}

func TestATenantThatWaitsForItsShareDelaysNoOtherTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, admitted := node(0), make(chan *Account, 1)
		running := hold(t, m, "a", 30*mib)
		enqueue(t, m, "a", 60*mib, admitted)
		require.ErrorIs(t, m.OpenQuery("a").Charge(5*mib), ErrBusy, "the tenant's queries stay in order")
		hold(t, m, "b", 60*mib).Close()
		require.NoError(t, running.Charge(10*mib), "a running query may grow")
		running.Close()
		require.NoError(t, (<-admitted).Charge(60*mib))
	})
}

func TestTheLargestQueryRunsBesideSmallReadsAndParameters(t *testing.T) {
	for name, base := range map[string]int64{"empty node": 0, "full node": 130 * mib} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := allocatingNode(base)
				require.NoError(t, m.OpenParameters("a").Charge(16*mib))
				for range 3 {
					require.NoError(t, m.Open("a").Charge(smallRead))
				}
				other := hold(t, m, "a", 10*mib)
				time.AfterFunc(time.Second, other.Close)
				_, attempts, err := runQuery(t.Context(), m, "a", min(64*mib, 160*mib-base))
				require.NoError(t, err)
				require.Equal(t, 2, attempts)
			})
		})
	}
}

func TestAQueryThatCannotFitAloneDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, start := node(0), time.Now()
		defer hold(t, m, "a", 64*mib).Close()
		err := m.OpenQuery("a").Charge(100 * mib)
		require.ErrorContains(t, err, "it needs at least 100 MiB, and one query may use 64 MiB")
		require.NotErrorIs(t, err, ErrBusy)

		_, _, err = runQuery(t.Context(), node(140*mib), "a", 30*mib)
		require.ErrorContains(t, err, "series and writes use 140 MiB of its budget of 256 MiB, which leaves 20 MiB")
		require.NotErrorIs(t, err, ErrBusy)
		require.Equal(t, start, time.Now())
	})
}

// The points of finished queries stay in the engine's pools, where they look like the node's series.
func TestGarbageRefusesNoRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cycle, live, collected := uint64(1), int64(0), 0
		m := NewMemory(256*mib, func() (uint64, int64) { return cycle, live })
		m.base.collect = func() { cycle, live, collected = cycle+1, 20*mib, collected+1 }
		litter := func() { cycle, live = cycle+1, 150*mib; time.Sleep(usageInterval) }
		for range 20 {
			litter()
			a, _, err := runQuery(t.Context(), m, "a", 60*mib)
			require.NoError(t, err)
			a.Close()
		}
		require.Equal(t, 20, collected)
		time.Sleep(measureInterval)
		litter()
		require.NoError(t, m.Open("a").Charge(60*mib), "a read for another member")
	})
}

func TestReservedMemoryIsNotTakenForFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cycle := uint64(1)
		m := NewMemory(256*mib, func() (uint64, int64) { return cycle, 100 * mib })
		hold(t, m, "a", 50*mib)
		cycle++ // the query has not allocated anything yet
		time.Sleep(usageInterval)
		require.ErrorIs(t, m.OpenQuery("b").Charge(50*mib), ErrBusy)
	})
}

func TestAQueryLeavesTheQueueAtItsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := node(0)
		running := hold(t, m, "a", 64*mib)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, _, err := runQuery(ctx, m, "a", 10*mib)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		running.Close()
		used, _ := m.Used()
		require.Zero(t, used)
		require.Zero(t, m.Waiting())
	})
}

func TestOneTenantCannotFillTheMemoryQueue(t *testing.T) {
	var q queue
	add := func(tenant string) bool { return q.add(&waiter{account: &Account{tenant: tenant}}) }
	for add("a") {
	}
	require.Len(t, q.waiting, MaxWaiting/2)
	require.True(t, add("b"))
	require.Equal(t, "b", q.waiting[1].account.tenant)
}

func TestParametersAreBounded(t *testing.T) {
	m := node(0)
	err := m.OpenParameters("a").Charge(17 * mib)
	require.ErrorIs(t, err, ErrMemory)
	require.NotErrorIs(t, err, ErrBusy)
	require.NoError(t, m.OpenParameters("a").Charge(16*mib))
	require.ErrorIs(t, m.OpenParameters("a").Charge(mib), ErrBusy)
	require.NoError(t, m.OpenParameters("b").Charge(8*mib))
}

func TestSmallReadsRunAfterTheProcessHasGrownAroundLargeReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cycle, live := uint64(1), int64(0)
		m := NewMemory(256*mib, func() (uint64, int64) { return cycle, live })
		hold(t, m, "a", 60*mib)
		cycle, live = 2, 190*mib
		time.Sleep(usageInterval)
		require.NoError(t, m.Open("a").Charge(smallRead))
		require.ErrorIs(t, m.Open("a").Charge(smallRead), ErrBusy)
	})
}

func TestSmallQueriesCannotKeepALargeQueryWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, admitted := allocatingNode(130*mib), make(chan *Account, 1)
		var small []*Account
		for range 6 {
			small = append(small, hold(t, m, "a", smallRead))
		}
		enqueue(t, m, "b", 30*mib, admitted)
		small[0].Close()
		require.ErrorIs(t, m.OpenQuery("a").Charge(smallRead), ErrBusy)
		small[1].Close()
		require.Equal(t, "b", (<-admitted).tenant)
	})
}
