package querylimit

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/budget"
)

func gateOf(n int) *Gate { return NewGate(func() int { return n }) }

func requireIdle(t *testing.T, g *Gate) {
	t.Helper()
	running, waiting := g.reads.Usage()
	require.Zero(t, running)
	require.Zero(t, waiting)
}

func TestOneTenantCannotFillTheGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := gateOf(4)
		running := make(chan func(), 10)
		for range 10 {
			go func() {
				done, err := g.Start(t.Context(), "a")
				require.NoError(t, err)
				running <- done
			}()
		}
		synctest.Wait()
		require.Len(t, running, 2)
		require.Equal(t, 8, g.Waiting())
		done, err := g.Start(t.Context(), "b")
		require.NoError(t, err)
		done()
		for range 10 {
			(<-running)()
		}
		requireIdle(t, g)
	})
}

func TestTheTenantWithTheFewestReadsIsNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		size := 1
		g := NewGate(func() int { return size })
		done, err := g.Start(t.Context(), "a")
		require.NoError(t, err)
		order := make(chan string, 4)
		ask := func(tenant string) {
			go func() {
				done, err := g.Start(t.Context(), tenant)
				require.NoError(t, err)
				order <- tenant
				done()
			}()
			synctest.Wait()
		}
		for _, tenant := range []string{"a", "a", "a", "b"} {
			ask(tenant)
		}
		done()
		require.Equal(t, "b", <-order, "its last admission is the longest ago, though it came last")
		for range 3 {
			require.Equal(t, "a", <-order)
		}
	})
}

func TestACancelledReadLeavesTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := gateOf(1)
		done, err := g.Start(t.Context(), "a")
		require.NoError(t, err)
		gone := errors.New("gone")
		ctx, cancel := context.WithCancelCause(t.Context())
		result := make(chan error, 1)
		go func() {
			_, err := g.Start(ctx, "b")
			result <- err
		}()
		synctest.Wait()
		cancel(gone)
		require.ErrorIs(t, <-result, gone)
		done()
		requireIdle(t, g)
		require.Zero(t, g.Waiting())
	})
}

func TestTheQueueIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := gateOf(1)
		done, err := g.Start(t.Context(), "a")
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		refused := make(chan error, budget.MaxWaiting)
		for range budget.MaxWaiting {
			go func() {
				if _, err := g.Start(ctx, "a"); errors.Is(err, budget.ErrGateFull) {
					refused <- err
				}
			}()
		}
		synctest.Wait()
		require.Equal(t, budget.MaxWaiting/2, g.Waiting())
		require.Len(t, refused, budget.MaxWaiting/2)
		cancel()
		synctest.Wait()
		done()
		requireIdle(t, g)
	})
}
