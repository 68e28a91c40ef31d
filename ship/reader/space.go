package reader

import (
	"context"
	"errors"
	"fmt"
)

// ErrFull indicates that a read exceeds a limit of the cache. A retry cannot succeed.
var ErrFull = errors.New("the query does not fit into the bucket cache")

var errDiskFull = errors.New("the node's disk has no space for the bucket cache")

func lacksSpace(err error) bool { return errors.Is(err, ErrFull) || errors.Is(err, errDiskFull) }

// checkLimits returns an error if the sum of two amounts exceeds a limit.
func (c *Cache) checkLimits(u, more Usage) error {
	u.add(more, 1)
	switch limits := c.cfg.Limits; {
	case u.Heap > limits.Heap:
		return fmt.Errorf("%w: raise --memory-budget for this block's index", ErrFull)
	case u.Files > limits.Files:
		return fmt.Errorf("%w: raise the limit on open files", ErrFull)
	case u.Disk > limits.Disk:
		return fmt.Errorf("%w: ask for fewer series, or raise --bucket.cache-size (%d MiB)", ErrFull, limits.Disk>>20)
	}
	return nil
}

// reserve adds to the usage of an acquired file, and evicts other files as necessary. For a private file, it also
// waits for the files that other reads are using. The caller must settle any disk space.
func (c *Cache) reserve(ctx context.Context, f *file, more Usage) error {
	for {
		later, err := c.tryReserve(f, more)
		if !later || !f.private {
			return err
		}
		select {
		case <-c.released:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// tryReserve is like reserve, but reports whether waiting may help.
func (c *Cache) tryReserve(f *file, more Usage) (later bool, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		err := c.checkLimits(c.used, more)
		if err == nil && more.Disk > 0 && !c.cfg.HasSpace(c.unwritten.Load()+more.Disk) {
			err = errDiskFull
		}
		if err == nil {
			break
		}
		inUse, private := c.inUse()
		if c.checkLimits(inUse, more) != nil || !c.evict(c.used.Heap+more.Heap > c.cfg.Limits.Heap) {
			return inUse != private && c.checkLimits(private, more) == nil, err
		}
	}
	f.used.add(more, 1)
	c.used.add(more, 1)
	c.heap.Store(c.used.Heap)
	c.unwritten.Add(more.Disk)
	return false, nil
}

// inUse returns the usage that cannot be evicted, and the private part of it. The caller holds mu.
func (c *Cache) inUse() (all, private Usage) {
	all = c.used
	for _, f := range c.files {
		if f.users == 0 {
			all.add(f.used, -1)
		} else if f.private {
			private.add(f.used, 1)
		}
	}
	return all, private
}

// settle ends a reservation of disk space, of which a part has been written.
func (c *Cache) settle(f *file, reserved, written int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f.used.Disk -= reserved - written
	c.used.Disk -= reserved - written
	c.unwritten.Add(-reserved)
	c.written.Add(written)
}

// evict closes the unused file with the lowest rank, and reports whether there was one. The caller holds mu.
func (c *Cache) evict(forHeap bool) bool {
	var victim *file
	for _, f := range c.files {
		if f.users == 0 && (!forHeap || f.used.Heap > 0) && (victim == nil || f.rank.Before(victim.rank)) {
			victim = f
		}
	}
	if victim == nil {
		return false
	}
	delete(c.files, victim.fileKey)
	c.closeIfUnused(victim)
	c.evicted.Inc()
	return true
}
