package timing

import (
	"context"
	"sync"
	"time"
)

// Group tracks goroutines so that their owner can wait for them at shutdown.
type Group struct {
	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
}

// Go runs f in a goroutine. It returns false, and runs nothing, after Close.
func (c *Group) Go(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return false
	}
	c.wg.Go(f)
	return true
}

// Close refuses new goroutines and waits for the running goroutines to exit.
func (c *Group) Close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.wg.Wait()
}

// Every calls f once per interval until ctx is done.
func Every(ctx context.Context, interval time.Duration, f func()) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			f()
		}
	}
}

// Notifier wakes a single waiting goroutine. Notifications sent before the goroutine wakes are
// coalesced.
type Notifier chan struct{}

// NewNotifier returns a Notifier with no pending notification.
func NewNotifier() Notifier { return make(Notifier, 1) }

// Notify wakes the waiting goroutine. It never blocks.
func (b Notifier) Notify() {
	select {
	case b <- struct{}{}:
	default:
	}
}

// Mutex is a lock that may be held while its holder waits for the network or a timer. The virtual
// clock of testing/synctest stops while a goroutine waits for a sync.Mutex, but not for this lock.
// The zero value is unlocked.
type Mutex struct {
	once sync.Once
	held chan struct{}
}

// Lock blocks until it has acquired the lock.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock releases the lock.
func (m *Mutex) Unlock() { <-m.held }
