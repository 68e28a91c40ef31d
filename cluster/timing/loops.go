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
