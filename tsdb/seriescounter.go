package tsdb

import (
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// seriesCounter counts the series of a head by slot of the ring, for the largest number of
// slots that a ring may have. The head reports each series that it creates or removes.
type seriesCounter struct {
	// keyOf gives the ring key of a series from its hash. Its lowest bits are the slot.
	keyOf func(hash uint64) (key uint64)
	// headSeries is the number of series in the head, and allSeries that of all tenants'
	// heads; nil: nobody needs it.
	headSeries atomic.Int64
	allSeries  *atomic.Int64

	mu       sync.Mutex
	slots    map[uint16]int32 // series by slot; without those that have none
	lastPart *SlotSet         // the last argument of countIn
	inPart   int64            // series in lastPart
	// uncounted are series in the head that do not count, with their keys (DB.Uncount).
	// uncountedLen is their number.
	uncounted    map[storage.SeriesRef]uint64
	uncountedLen atomic.Int64
}

// maxSlots is ring.MaxSlots.
const maxSlots = 1 << 16

func newSeriesCounter(cfg *Config, tenant string) *seriesCounter {
	c := &seriesCounter{keyOf: func(hash uint64) uint64 { return hash }, slots: map[uint16]int32{}, allSeries: cfg.series}
	if cfg.SlotKey != nil {
		c.keyOf = cfg.SlotKey(tenant)
	}
	return c
}

// PreCreation is part of promtsdb.SeriesLifecycleCallback. It refuses nothing, because it
// is also called when a log is replayed.
func (*seriesCounter) PreCreation(labels.Labels) error { return nil }

// PostCreation counts a new series.
func (c *seriesCounter) PostCreation(ls labels.Labels) {
	c.change(1)
	key := c.keyOf(ls.Hash())
	c.mu.Lock()
	defer c.mu.Unlock()
	c.add(key, 1)
}

// change adds n to the number of series in this head and in all heads.
func (c *seriesCounter) change(n int64) {
	c.headSeries.Add(n)
	if c.allSeries != nil {
		c.allSeries.Add(n)
	}
}

// close subtracts the head's series from those of all heads.
func (c *seriesCounter) close() {
	if c != nil {
		c.change(-c.headSeries.Load())
	}
}

// PostDeletion subtracts removed series.
func (c *seriesCounter) PostDeletion(gone map[chunks.HeadSeriesRef]labels.Labels) {
	if len(gone) == 0 {
		return
	}
	c.change(-int64(len(gone)))
	type one struct {
		ref storage.SeriesRef
		key uint64
	}
	all := make([]one, 0, len(gone))
	for ref, ls := range gone {
		all = append(all, one{storage.SeriesRef(ref), c.keyOf(ls.Hash())})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range all {
		if _, uncounted := c.forgetUncounted(s.ref); !uncounted {
			c.add(s.key, -1)
		}
	}
}

// add adds n series to the slot of a key. The caller holds mu.
func (c *seriesCounter) add(key uint64, n int32) {
	at := uint16(key % maxSlots)
	if c.lastPart != nil && c.lastPart.has(key) {
		c.inPart += int64(n)
	}
	if c.slots[at] += n; c.slots[at] == 0 {
		delete(c.slots, at)
	}
}

// countIn is the number of series in the part. It counts them only when the part has
// changed.
func (c *seriesCounter) countIn(p *SlotSet) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lastPart == p {
		return c.inPart
	}
	c.lastPart, c.inPart = p, c.scan(p)
	return c.inPart
}

// countOnce is countIn for a part that is not that of the quota, which stays remembered.
func (c *seriesCounter) countOnce(p *SlotSet) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.scan(p)
}

// counts says whether a series with a ring key is counted in the part.
func (c *seriesCounter) counts(ref storage.SeriesRef, key uint64, p *SlotSet) bool {
	return p.has(key) && !c.isUncounted(ref)
}

// scan sums up all slots of the part. The caller holds mu.
func (c *seriesCounter) scan(p *SlotSet) (in int64) {
	for at, n := range c.slots {
		if p.has(uint64(at)) {
			in += int64(n)
		}
	}
	return in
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
