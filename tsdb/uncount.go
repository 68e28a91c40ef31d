package tsdb

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/storage"
)

// Uncount stops counting series that the replicas together have refused because of the
// tenant's limit, though this store may have stored them. Their samples stay. The next
// sample of such a series is taken if the limit allows a new series, which then counts
// again. A restart counts all series.
func (d *DB) Uncount(ctx context.Context, key Key, share Share) error {
	t, err := d.find(key)
	if err != nil {
		return fmt.Errorf("uncount: %w", err)
	}
	e := t.peek()
	if e == nil {
		return nil
	}
	defer t.release(e)
	select {
	case e.writing <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("uncount: wait for the tenant's writes: %w", ctx.Err())
	}
	defer func() { <-e.writing }()
	app := e.db.AppenderV2(ctx)
	refs, ok := app.(storage.GetRef)
	for share.Reset(); ok && share.Next(); {
		if ref, _ := refs.GetRef(viewLabels(share.Labels()), share.Hash()); ref != 0 {
			e.counter.uncount(ref, e.counter.keyOf(share.Hash()))
		}
	}
	if err := app.Rollback(); err != nil {
		return errors.Join(errors.New("uncount"), err)
	}
	return nil
}

// uncount stops counting a series.
func (c *seriesCounter) uncount(ref storage.SeriesRef, key uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.uncounted[ref]; known {
		return
	}
	if c.uncounted == nil {
		c.uncounted = map[storage.SeriesRef]uint64{}
	}
	c.uncounted[ref] = key
	c.uncountedLen.Store(int64(len(c.uncounted)))
	c.add(key, -1)
}

// isUncounted says whether a series does not count.
func (c *seriesCounter) isUncounted(ref storage.SeriesRef) bool {
	if c.uncountedLen.Load() == 0 { // the usual case, asked for each series of a share
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	_, known := c.uncounted[ref]
	return known
}

// forgetUncounted removes a series from the uncounted ones. The caller holds mu.
func (c *seriesCounter) forgetUncounted(ref storage.SeriesRef) (key uint64, known bool) {
	if key, known = c.uncounted[ref]; known {
		delete(c.uncounted, ref)
		c.uncountedLen.Store(int64(len(c.uncounted)))
	}
	return key, known
}

// recount counts a series again.
func (c *seriesCounter) recount(ref storage.SeriesRef) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if key, known := c.forgetUncounted(ref); known {
		c.add(key, 1)
	}
}
