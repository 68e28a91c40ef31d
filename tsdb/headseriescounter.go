package tsdb

import (
	"sync"
	"sync/atomic"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// seriesCounter counts the series of a head per ring slot, at the finest slot resolution that a
// ring can have, and per metric. The head notifies it of each series that is created or removed.
type seriesCounter struct {
	// keyOf maps a series hash to its ring key. The lowest bits of the key are the slot.
	keyOf func(hash uint64) (key uint64)
	// headSeries is the number of series in this head. allSeries is the total across all tenants,
	// and may be nil.
	headSeries   atomic.Int64
	allSeries    *atomic.Int64
	bytes        atomic.Int64 // estimated memory of this head's series
	removedBytes atomic.Int64 // the same for removed series that the WAL may still list
	extraBytes   int64        // see Config.SeriesBytes

	mu          sync.Mutex
	placeCounts             // the series that count towards the tenant's series limit
	refused     placeCounts // the uncounted series that a write has refused
	// uncounted holds the places of the head series that do not count towards the
	// tenant's series limit (see DB.Uncount). uncountedLen is the size of the map.
	uncounted    map[storage.SeriesRef]uncountedSeries
	uncountedLen atomic.Int64
}

type uncountedSeries struct {
	at        place
	isRefused bool // false for a deleted series, which is about to leave the head
}

func (c *seriesCounter) placeOf(ls labels.Labels) place {
	return place{key: c.keyOf(ls.Hash()), metric: hashMetric(ls.Get(model.MetricNameLabel))}
}

// maxSlots must equal ring.MaxSlots.
const maxSlots = 1 << 16

func newSeriesCounter(cfg *Config, tenant string) *seriesCounter {
	c := &seriesCounter{keyOf: func(hash uint64) uint64 { return hash }, allSeries: cfg.series}
	if cfg.SlotKey != nil {
		c.keyOf = cfg.SlotKey(tenant)
	}
	if cfg.SeriesBytes != nil {
		c.extraBytes = cfg.SeriesBytes(tenant)
	}
	return c
}

// PreCreation implements promtsdb.SeriesLifecycleCallback. It never refuses a series, because it is
// also called during WAL replay.
func (*seriesCounter) PreCreation(labels.Labels) error { return nil }

// PostCreation counts a new series.
func (c *seriesCounter) PostCreation(ls labels.Labels) {
	c.change(1)
	c.bytes.Add(bytesOf(ls) + c.extraBytes)
	at := c.placeOf(ls)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.add(at, 1)
}

// change adds n to the number of series in this head and in all heads.
func (c *seriesCounter) change(n int64) {
	c.headSeries.Add(n)
	if c.allSeries != nil {
		c.allSeries.Add(n)
	}
}

// close subtracts this head's series from the total across all tenants.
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
		at  place
	}
	all := make([]one, 0, len(gone))
	for ref, ls := range gone {
		size := bytesOf(ls) + c.extraBytes
		c.bytes.Add(-size)
		c.removedBytes.Add(size)
		all = append(all, one{storage.SeriesRef(ref), c.placeOf(ls)})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range all {
		if _, uncounted := c.forgetUncounted(s.ref); !uncounted {
			c.add(s.at, -1)
		}
	}
}

// metricAmong estimates how many of n counted series belong to a metric, from the metric's fraction of all counted series.
func (c *seriesCounter) metricAmong(name string, n int64) float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.among(hashMetric(name), n)
}

// refusedIn returns the number of refused series in the slot set.
func (c *seriesCounter) refusedIn(p *SlotSet) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.refused.in(p)
}

// isRefused reports whether a series is excluded from the quota because a write has refused it.
func (c *seriesCounter) isRefused(ref storage.SeriesRef) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.uncounted[ref].isRefused
}

// countIn returns the number of series in the slot set. The result is cached, and is recomputed
// only for a different slot set.
func (c *seriesCounter) countIn(p *SlotSet) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.in(p)
}

// countOnce is like countIn, but does not replace the cached count for the quota's slot set.
func (c *seriesCounter) countOnce(p *SlotSet) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.scan(p)
}

// counts reports whether a series with the given ring key is in the slot set and counts
// towards the tenant's series limit.
func (c *seriesCounter) counts(ref storage.SeriesRef, key uint64, p *SlotSet) bool {
	return p.has(key) && !c.isUncounted(ref)
}

// uncount excludes a series from the quota.
func (c *seriesCounter) uncount(ref storage.SeriesRef, ls labels.Labels, isRefused bool) {
	at := c.placeOf(ls)
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.forgetUncounted(ref); !known {
		c.add(at, -1)
	}
	if isRefused {
		c.refused.add(at, 1)
	}
	if c.uncounted == nil {
		c.uncounted = map[storage.SeriesRef]uncountedSeries{}
	}
	c.uncounted[ref] = uncountedSeries{at, isRefused}
	c.uncountedLen.Store(int64(len(c.uncounted)))
}

// isUncounted reports whether a series is excluded from the quota.
func (c *seriesCounter) isUncounted(ref storage.SeriesRef) bool {
	if c.uncountedLen.Load() == 0 { // lock-free fast path, taken for each series of a share
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	_, known := c.uncounted[ref]
	return known
}

// forgetUncounted removes a series from the set of series that are excluded from the quota. The
// caller holds mu.
func (c *seriesCounter) forgetUncounted(ref storage.SeriesRef) (at place, known bool) {
	s, known := c.uncounted[ref]
	if known {
		delete(c.uncounted, ref)
		c.uncountedLen.Store(int64(len(c.uncounted)))
	}
	if s.isRefused {
		c.refused.add(s.at, -1)
	}
	return s.at, known
}

// recount makes an excluded series count towards the quota again.
func (c *seriesCounter) recount(ref storage.SeriesRef) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at, known := c.forgetUncounted(ref); known {
		c.add(at, 1)
	}
}
