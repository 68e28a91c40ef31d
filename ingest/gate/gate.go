// Package gate shares a capacity fairly between tenants, such as the memory and CPUs of the write
// path or the number of concurrent queries. It imports no other package of this module, so that
// both the write and the read path can use it.
package gate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Gate shares a capacity, in bytes or CPUs, between tenants. A tenant may use as much as remains
// free: a single tenant gets half, and two tenants get a third each. That always leaves capacity
// for another tenant, and needs no configuration.
//
// A request queues only behind requests of its own tenant. When capacity is released, the gate
// admits the request whose tenant would then use the least. Small requests of other tenants can
// therefore overtake a large request, which may get the whole capacity if it needs it.
//
// The wait queue is shared in the same way: a tenant may have as many waiting requests as there are
// free places in the queue. Further requests are refused immediately.
type Gate struct {
	cfg Config

	mu         sync.Mutex
	capacity   int64
	used       int64
	waiting    int
	tenants    map[string]*tenantQueue
	queues     []*tenantQueue // queues of the tenants that have waiting requests
	admissions uint64         // number of requests admitted so far; orders tenants by their last admission
	rejected   uint64         // number of refused requests
}

// Config configures a Gate. Only Capacity is required.
type Config struct {
	// Capacity is the total amount that may be reserved at one time.
	Capacity int64
	// MaxWaiting is how many requests may wait. Each holds a goroutine and a connection. Default 4096.
	MaxWaiting int
	// Wait is the longest time that a request waits. By default requests do not wait.
	Wait time.Duration
	// What names the limited resource in error messages.
	What string
}

// tenantQueue holds the capacity that one tenant has reserved, and its waiting requests.
type tenantQueue struct {
	tenant       string
	used         int64
	waiting      []*waiter
	lastAdmitted uint64 // value of Gate.admissions at the tenant's last admission
}

// waiter is a request that is waiting for capacity.
type waiter struct {
	bytes    int64
	admitted chan struct{} // closed when the request is admitted
}

var (
	// ErrOverloaded means that a request did not get capacity in time.
	ErrOverloaded = errors.New("overloaded")
	// ErrThrottled matches the errors of Throttled.
	ErrThrottled = errors.New("throttled")
	// ErrFull means that a request was refused immediately, because there was no capacity and it
	// could not wait.
	ErrFull = errors.New("no capacity left")

	errWaitTimeout = errors.New("timed out waiting for capacity")
)

// Throttled marks an error as a refusal that the tenant's own memory use has caused. It keeps the error's text.
func Throttled(err error) error { return throttledError{err} }

type throttledError struct{ error }

func (throttledError) Is(target error) bool { return target == ErrThrottled }

// New returns a Gate with no reservations.
func New(cfg Config) *Gate {
	cfg.MaxWaiting = cmp.Or(cfg.MaxWaiting, 4096)
	return &Gate{cfg: cfg, capacity: cfg.Capacity, tenants: map[string]*tenantQueue{}}
}

// Resize changes the capacity, which must not be less than the amount that a single request may
// reserve. Existing reservations are kept.
func (g *Gate) Resize(capacity int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.capacity = capacity
	g.admitWaiting()
}

// acquire reserves n units of capacity for a tenant, waiting up to the given time. A request for
// more than the total capacity reserves all of it. Call release afterwards.
func (g *Gate) acquire(ctx context.Context, tenant string, n int64, wait time.Duration) error {
	n = g.size(n)
	g.mu.Lock()
	l := g.queueOf(tenant)
	if len(l.waiting) == 0 && l.used+n <= g.capacity-g.used {
		g.take(l, n)
		g.mu.Unlock()
		return nil
	}
	if wait <= 0 || len(l.waiting) >= g.cfg.MaxWaiting-g.waiting {
		g.rejected++
		g.removeIdle(l)
		g.mu.Unlock()
		return ErrFull
	}
	v := &waiter{bytes: n, admitted: make(chan struct{})}
	g.enqueue(l, v)
	g.mu.Unlock()
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-v.admitted:
		return nil
	case <-ctx.Done():
	case <-timer.C:
	}
	if g.cancel(l, v) {
		return errWaitTimeout
	}
	return nil // the request was admitted just before it could be cancelled
}

// grow reserves n more units of capacity for a request that already has a reservation. It ignores
// the tenant's fair part of the capacity, because a large request could otherwise never finish.
func (g *Gate) grow(tenant string, n int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.size(n) > g.capacity-g.used || n > g.capacity {
		g.rejected++
		return false
	}
	l := g.queueOf(tenant)
	g.take(l, g.size(n))
	return true
}

// Reservation is the capacity that a request holds at a gate.
type Reservation struct {
	gate   *Gate
	tenant string
	size   int64
}

// Reserve reserves n units of capacity for a tenant, waiting up to Config.Wait. Any error wraps
// ErrOverloaded. Call Release afterwards.
func (g *Gate) Reserve(ctx context.Context, tenant string, n int64) (*Reservation, error) {
	if err := g.acquire(ctx, tenant, n, g.cfg.Wait); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrOverloaded, g.cfg.What, err)
	}
	return &Reservation{g, tenant, g.size(n)}, nil
}

// Grow adds n to the reservation. It does not wait, because two growing requests could deadlock
// waiting for each other's capacity.
func (r *Reservation) Grow(n int64) error {
	if !r.gate.grow(r.tenant, n) {
		return fmt.Errorf("%w: %s: %w", ErrOverloaded, r.gate.cfg.What, ErrFull)
	}
	r.size += r.gate.size(n)
	return nil
}

// Size returns the reserved amount.
func (r *Reservation) Size() int64 { return r.size }

// Most returns the largest possible reservation, which is the gate's configured capacity.
func (r *Reservation) Most() int64 { return r.gate.cfg.Capacity }

// Release returns the reserved capacity to the gate.
func (r *Reservation) Release() { r.gate.release(r.tenant, r.size) }

// release frees a tenant's capacity. n must be the amount that was passed to acquire.
func (g *Gate) release(tenant string, n int64) {
	n = g.size(n)
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.tenants[tenant]
	l.used -= n
	g.used -= n
	g.admitWaiting()
	g.removeIdle(l)
}

// size clamps a requested amount to between 1 and the configured capacity. Resize does not affect
// the result.
func (g *Gate) size(n int64) int64 { return min(max(n, 1), g.cfg.Capacity) }

// Usage returns the reserved amount and the number of waiting requests.
func (g *Gate) Usage() (inside int64, waiting int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.used, g.waiting
}

// Refused returns the number of requests refused since the gate was created.
func (g *Gate) Refused() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.rejected
}

// The unexported methods below require g.mu to be held, except for cancel.

func (g *Gate) queueOf(tenant string) *tenantQueue {
	l := g.tenants[tenant]
	if l == nil {
		l = &tenantQueue{tenant: tenant}
		g.tenants[tenant] = l
	}
	return l
}

func (g *Gate) take(l *tenantQueue, n int64) {
	g.admissions++
	l.lastAdmitted = g.admissions
	l.used += n
	g.used += n
}

func (g *Gate) enqueue(l *tenantQueue, v *waiter) {
	l.waiting = append(l.waiting, v)
	g.waiting++
	if len(l.waiting) == 1 {
		g.queues = append(g.queues, l)
	}
}

// admitWaiting admits waiting requests, lowest tenant usage first, and stops at the first request
// that does not fit.
func (g *Gate) admitWaiting() {
	for len(g.queues) > 0 {
		l := slices.MinFunc(g.queues, (*tenantQueue).compare)
		if l.nextUsed() > g.capacity-g.used {
			return
		}
		v := l.waiting[0]
		g.remove(l, 0)
		g.take(l, v.bytes)
		close(v.admitted)
	}
}

// remove removes the k-th request from a tenant's queue.
func (g *Gate) remove(l *tenantQueue, k int) {
	l.waiting = slices.Delete(l.waiting, k, k+1)
	g.waiting--
	if len(l.waiting) == 0 {
		g.queues = slices.DeleteFunc(g.queues, func(other *tenantQueue) bool { return other == l })
	}
}

// cancel removes a waiting request. It returns false if the request has already been admitted.
func (g *Gate) cancel(l *tenantQueue, v *waiter) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	k := slices.Index(l.waiting, v)
	if k < 0 {
		return false
	}
	g.remove(l, k)
	g.rejected++
	g.admitWaiting() // the next waiting request may be smaller and fit now
	g.removeIdle(l)
	return true
}

// removeIdle drops a tenant's queue if it has no reservations and no waiting requests.
func (g *Gate) removeIdle(l *tenantQueue) {
	if l.used == 0 && len(l.waiting) == 0 {
		delete(g.tenants, l.tenant)
	}
}

// nextUsed returns the tenant's usage if its first waiting request were admitted.
func (l *tenantQueue) nextUsed() int64 { return l.used + l.waiting[0].bytes }

// compare orders tenants by the capacity that they would use after their next admission, and breaks
// ties in favour of the least recently admitted tenant.
func (l *tenantQueue) compare(other *tenantQueue) int {
	return cmp.Or(cmp.Compare(l.nextUsed(), other.nextUsed()), cmp.Compare(l.lastAdmitted, other.lastAdmitted))
}
