package budget

import (
	"testing"

	"github.com/stretchr/testify/require"
)

const mib = 1 << 20

// node returns the Memory of a node with a 256 MiB budget that used the given number of bytes after
// the last garbage collection.
func node(used int64) *Memory {
	return NewMemory(256*mib, func() (uint64, int64) { return 1, used })
}

func TestOneTenantLeavesMemoryForTheNext(t *testing.T) {
	m := node(0)
	a, b := m.Open("a"), m.Open("b")
	require.NoError(t, a.Charge(64*mib))
	require.ErrorIs(t, a.Charge(mib), ErrMemory, "half of the queries' memory is left for others")
	require.ErrorIs(t, m.Open("a").Charge(5*mib), ErrMemory, "another query of the tenant has no part of its own")
	light := m.Open("a")
	require.NoError(t, light.Charge(2*mib), "but it has what a light one needs")
	light.Close()
	require.NoError(t, b.Charge(20*mib))
	a.Close()
	a.Close()
	require.NoError(t, b.Charge(30*mib))
	b.Close()
	used, refused := m.Used()
	require.Zero(t, used)
	require.EqualValues(t, 2, refused)
	require.Empty(t, m.tenants)
}

func TestMemoryIsLentOnlyWhileMuchIsFree(t *testing.T) {
	m := node(0)
	a := m.Open("a")
	require.True(t, a.Borrow(16*mib))
	require.EqualValues(t, 16*mib, a.Charged())
	require.False(t, a.Borrow(32*mib))
	require.NoError(t, a.Charge(32*mib), "what is needed still fits")
	_, refused := m.Used()
	require.Zero(t, refused, "no read has failed")
}

func TestAStreamIsChargedForItsLargestMessage(t *testing.T) {
	s := Stream{Account: node(0).Open("a")}
	for _, size := range []int{mib, 2 * mib, 1} {
		require.NoError(t, s.Charge(size))
	}
	require.EqualValues(t, 6*mib, s.Account.Charged())
	require.ErrorIs(t, s.Charge(60*mib), ErrMemory)
}

func TestQueriesFailBeforeWritesAreRefused(t *testing.T) {
	m := node(150 * mib) // the process uses 150 MiB, and writes are refused from 192 MiB
	a := m.Open("a")
	require.NoError(t, a.Charge(7*mib), "a node that is full of series can still be asked")
	err := a.Charge(8 * mib)
	require.ErrorIs(t, err, ErrMemory)
	require.Contains(t, err.Error(), "ask for a shorter range, a larger step or fewer series")
	a.Close()
	require.NoError(t, node(140*mib).Open("a").Charge(19*mib))
}

func TestRefundsCountBeforeTheNextGarbageCollection(t *testing.T) {
	cycle, live := uint64(1), int64(60*mib)
	m := NewMemory(256*mib, func() (uint64, int64) { return cycle, live })
	a := m.Open("a")
	require.NoError(t, a.Charge(60*mib))
	cycle, live = 2, 155*mib
	m.base.usageRead = m.base.usageRead.Add(-usageInterval)
	require.Error(t, m.Open("b").Charge(10*mib))
	a.Close() // release the memory, with no garbage collection before the next charge
	require.NoError(t, m.Open("b").Charge(40*mib))
}

func TestARefundCanBeChargedAgain(t *testing.T) {
	m := node(0)
	a := m.Open("a")
	for range 100 {
		require.NoError(t, a.Charge(60*mib))
		a.Refund(60 * mib)
	}
	used, _ := m.Used()
	require.LessOrEqual(t, used, int64(2*accountStep))
	a.Close()
	used, _ = m.Used()
	require.Zero(t, used)
}

func TestNothingIsBoundedWithoutABudget(t *testing.T) {
	var none *Memory
	for _, m := range []*Memory{none, NewMemory(0, nil), {}} {
		a := m.Open("a")
		require.NoError(t, a.Charge(1<<50))
		a.Refund(1 << 49)
		a.Close()
		require.Zero(t, m.MaxPerRead())
	}
	var a *Account
	require.NoError(t, a.Charge(1))
	a.Refund(1)
	a.Close()
}

func TestTheUsageOfThisProcessIsRead(t *testing.T) {
	_, used := processUsage()
	require.Positive(t, used)
}
