package timing

import (
	"context"
	"sync"
	"time"
)

// Group is a group of goroutines that end before their owner does.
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

// Close takes no more goroutines and waits for those that run.
func (c *Group) Close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.wg.Wait()
}

// Every calls f each interval until ctx ends.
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

// Notifier wakes one goroutine that waits. Ringing it again before that one wakes changes
// nothing.
type Notifier chan struct{}

// NewNotifier makes a notifier that has not been rung.
func NewNotifier() Notifier { return make(Notifier, 1) }

// Notify never blocks.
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

// Lock waits until the lock is free, and takes it.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock frees the lock.
func (m *Mutex) Unlock() { <-m.held }
