package tsdb

import "hash/maphash"

// A place identifies the two counts that include a series.
type place struct {
	key    uint64 // ring key
	metric uint64 // see hashMetric
}

var metricSeed = maphash.MakeSeed()

func hashMetric(name string) uint64 { return maphash.String(metricSeed, name) }

// placeCounts counts series by slot and by metric. It is not safe for concurrent use.
type placeCounts struct {
	slots    map[uint16]int32 // series count per slot; empty slots are omitted
	metrics  map[uint64]int32 // series count by hashMetric; metrics without series are omitted
	total    int64            // sum of the counts in slots, and also in metrics
	lastPart *SlotSet         // slot set most recently passed to in
	inPart   int64            // cached number of series in lastPart
	outside  map[uint64]int32 // for some metrics, the number of series that are not in lastPart
}

// add adds n to the series counts of a slot and a metric.
func (c *placeCounts) add(at place, n int32) {
	if c.slots == nil {
		c.slots = map[uint16]int32{}
		c.metrics = map[uint64]int32{}
	}
	if c.lastPart != nil && c.lastPart.has(at.key) {
		c.inPart += int64(n)
	} else if _, known := c.outside[at.metric]; known {
		c.outside[at.metric] += n
	}
	c.total += int64(n)
	addCount(c.slots, uint16(at.key%maxSlots), n)
	addCount(c.metrics, at.metric, n)
}

func addCount[K comparable](counts map[K]int32, key K, n int32) {
	if sum := counts[key] + n; sum == 0 {
		delete(counts, key)
	} else {
		counts[key] = sum
	}
}

// among estimates how many of n series belong to a metric, from the metric's fraction of all series.
func (c *placeCounts) among(metric uint64, n int64) float64 {
	return float64(c.metrics[metric]) * float64(n) / float64(max(c.total, 1))
}

// atMost returns an upper bound for a metric's series in the slot set, and whether that is their number.
func (c *placeCounts) atMost(metric uint64, p *SlotSet) (n float64, isExact bool) {
	hasOnlyThese := c.in(p) == c.total
	outside, isCounted := c.outside[metric]
	return float64(c.metrics[metric] - outside), hasOnlyThese || isCounted
}

// in is like scan, but caches the result for the last slot set.
func (c *placeCounts) in(p *SlotSet) int64 {
	if c.lastPart != p {
		c.lastPart, c.inPart = p, c.scan(p)
		c.outside = map[uint64]int32{}
	}
	return c.inPart
}

// scan sums the series counts of all slots in the set.
func (c *placeCounts) scan(p *SlotSet) (in int64) {
	for at, n := range c.slots {
		if p.has(uint64(at)) {
			in += int64(n)
		}
	}
	return in
}
