package gate

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// queue starts a request that waits at the gate, and records the order of admission.
func queue(g *Gate, in *[]string, mu *sync.Mutex, tenant string, n int64) {
	go func() {
		if g.acquire(context.Background(), tenant, n, time.Hour) == nil {
			mu.Lock()
			*in = append(*in, fmt.Sprint(tenant, n))
			mu.Unlock()
		}
	}()
	synctest.Wait()
}

// tryAcquire reserves n units of capacity if they are free, without waiting.
func (g *Gate) tryAcquire(tenant string, n int64) bool {
	return g.acquire(context.Background(), tenant, n, 0) == nil
}

func TestTenantMayUseAsMuchAsIsLeftFree(t *testing.T) {
	g := New(Config{Capacity: 120})
	for _, c := range []struct {
		tenant string
		want   int // expected number of admitted requests of size ten
	}{{"a", 6}, {"b", 3}, {"c", 2}, {"d", 1}, {"e", 0}} {
		got := 0
		for g.tryAcquire(c.tenant, 10) {
			got++
		}
		if got != c.want {
			t.Errorf("%s has %d, want %d", c.tenant, got, c.want)
		}
	}
	for range 3 {
		g.release("b", 10)
	}
	if g.tryAcquire("a", 10) {
		t.Error("who has most has what another gave back")
	}
	if !g.tryAcquire("e", 10) {
		t.Error("a tenant that comes later has nothing, and there is room")
	}
}

func TestLargeRequestGetsTheWholeCapacity(t *testing.T) {
	g := New(Config{Capacity: 100})
	if !g.tryAcquire("a", 1000) || g.tryAcquire("b", 1) {
		t.Fatal("more than the room is all of it")
	}
	g.release("a", 1000)
	if inside, _ := g.Usage(); inside != 0 || len(g.tenants) != 0 {
		t.Errorf("%d bytes are left, %d tenants", inside, len(g.tenants))
	}
}

// The tenant with the lower usage is admitted first, however long the other has waited. Tenants
// with equal usage take turns.
func TestTenantWaitsOnlyBehindItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(Config{Capacity: 40})
		var mu sync.Mutex
		var in []string
		for range 2 {
			g.tryAcquire("storm", 10)
		}
		g.tryAcquire("b", 10)
		for range 5 {
			queue(g, &in, &mu, "storm", 10)
		}
		g.tryAcquire("c", 10)
		queue(g, &in, &mu, "c", 10) // tenants b and c each already have one admitted request
		queue(g, &in, &mu, "b", 10)
		queue(g, &in, &mu, "d", 20) // tenant d has no admitted request, and would reach the same usage as b and c
		queue(g, &in, &mu, "e", 10) // tenant e has no admitted request, so its usage would be the lowest
		for _, tenant := range []string{"storm", "storm", "b", "c"} {
			g.release(tenant, 10)
			synctest.Wait()
		}
		mu.Lock()
		got := strings.Join(in, " ")
		in = nil
		mu.Unlock()
		if want := "e10 storm10 b10 c10"; got != want {
			t.Errorf("let in %s, want %s", got, want)
		}
		for len(g.tenants) > 0 {
			for tenant, l := range g.tenants {
				if l.used > 0 {
					g.release(tenant, 10)
					break
				}
			}
			synctest.Wait()
		}
		mu.Lock()
		defer mu.Unlock()
		slices.Sort(in)
		if got := strings.Join(in, " "); got != "d20 storm10 storm10 storm10 storm10" {
			t.Errorf("the rest: %s", got)
		}
	})
}

func TestSmallRequestOvertakesLargeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(Config{Capacity: 100})
		var mu sync.Mutex
		var in []string
		g.tryAcquire("a", 40)
		queue(g, &in, &mu, "b", 80)
		queue(g, &in, &mu, "c", 10)
		if len(in) != 1 || in[0] != "c10" {
			t.Errorf("let in %v: there is room for c", in)
		}
		g.release("c", 10)
		g.release("a", 40)
		synctest.Wait()
		if len(in) != 2 {
			t.Errorf("let in %v: there is room for b", in)
		}
		g.release("b", 80)
	})
}

func TestWaitingRequestTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(Config{Capacity: 100})
		g.tryAcquire("a", 100)
		began := time.Now()
		if err := g.acquire(t.Context(), "b", 90, time.Second); !errors.Is(err, errWaitTimeout) || time.Since(began) != time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		if _, waiting := g.Usage(); waiting != 0 || g.Refused() != 1 {
			t.Errorf("%d wait, %d were refused", waiting, g.Refused())
		}
		g.release("a", 100)
		if len(g.tenants) != 0 {
			t.Errorf("%d tenants are remembered", len(g.tenants))
		}
	})
}

// When a waiting request is cancelled, the next request may be small enough to be admitted.
func TestCancelledRequestAdmitsTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(Config{Capacity: 100})
		g.tryAcquire("a", 50)
		ctx, cancel := context.WithCancel(t.Context())
		gone := make(chan error)
		go func() { gone <- g.acquire(ctx, "b", 90, time.Hour) }()
		synctest.Wait()
		var mu sync.Mutex
		var in []string
		queue(g, &in, &mu, "b", 10)
		if len(in) != 0 {
			t.Error("a tenant's requests keep their order")
		}
		cancel()
		if err := <-gone; !errors.Is(err, errWaitTimeout) {
			t.Error(err)
		}
		synctest.Wait()
		if len(in) != 1 {
			t.Error("there is room for the next")
		}
	})
}

func TestTenantCannotUseAllWaitingPlaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(Config{Capacity: 10, MaxWaiting: 8})
		g.tryAcquire("a", 10)
		ctx, cancel := context.WithCancel(t.Context())
		var work sync.WaitGroup
		wait := func(tenant string) {
			work.Go(func() { _ = g.acquire(ctx, tenant, 10, time.Hour) })
			synctest.Wait()
		}
		for range 20 {
			wait("storm")
		}
		if _, waiting := g.Usage(); waiting != 4 {
			t.Errorf("%d of the storm wait in 8 places, want half", waiting)
		}
		wait("b")
		if len(g.tenants["b"].waiting) != 1 {
			t.Error("there is no place left for another tenant")
		}
		cancel()
		work.Wait()
		g.release("a", 10)
		if inside, waiting := g.Usage(); inside != 0 || waiting != 0 || len(g.tenants) != 0 || g.Refused() == 0 {
			t.Errorf("%d inside, %d wait, %d tenants", inside, waiting, len(g.tenants))
		}
	})
}

// TestGateAccountingUnderConcurrency acquires, releases and cancels at random from many
// goroutines.
func TestGateAccountingUnderConcurrency(t *testing.T) {
	g := New(Config{Capacity: 1000})
	var work sync.WaitGroup
	for k := range 16 {
		rnd := rand.New(rand.NewPCG(7, uint64(k)))
		work.Go(func() {
			tenant := fmt.Sprint("t", k%5)
			for range 300 {
				n := 1 + rnd.Int64N(400)
				if g.acquire(context.Background(), tenant, n, time.Duration(rnd.IntN(50))*time.Microsecond) != nil {
					continue
				}
				more := rnd.Int64N(100)
				grown := more > 0 && g.grow(tenant, more)
				if inside, _ := g.Usage(); inside > 1000 {
					t.Errorf("%d inside", inside)
				}
				if grown {
					g.release(tenant, more)
				}
				g.release(tenant, n)
			}
		})
	}
	work.Wait()
	if inside, waiting := g.Usage(); inside != 0 || waiting != 0 || len(g.tenants) != 0 || len(g.queues) != 0 {
		t.Errorf("%d inside, %d wait, %d tenants, %d lines", inside, waiting, len(g.tenants), len(g.queues))
	}
}

func TestGateAdmitsZeroBytes(t *testing.T) {
	g := New(Config{Capacity: 100})
	if !g.tryAcquire("a", 0) || !g.grow("b", 0) {
		t.Error("nothing finds no room")
	}
	g.release("a", 0)
	g.release("b", 0)
	if inside, _ := g.Usage(); inside != 0 || len(g.tenants) != 0 {
		t.Errorf("%d bytes, %d tenants", inside, len(g.tenants))
	}
}

func TestUncontendedGateAllocatesLittle(t *testing.T) {
	g := New(Config{Capacity: 1 << 30})
	if got := testing.AllocsPerRun(100, func() {
		g.tryAcquire("a", 1<<20)
		g.release("a", 1<<20)
	}); got > 2 {
		t.Errorf("%.0f allocations for a request that goes straight through", got)
	}
}
