package replica

import (
	"math"
	"math/bits"
	"math/rand/v2"

	"github.com/muster-metrics/muster/proto/peerpb"
)

// Times in this file are Unix milliseconds.
const (
	// usualInterval stands for the scrape interval of a series that has one sample. Its second sample
	// follows without a gap if it comes within longInterval, Prometheus' default.
	usualInterval = 15_000
	longInterval  = 60_000
	// coverageAge is how long a series is remembered after its newest sample: longer than Prometheus
	// keeps a backlog.
	coverageAge = 3 * 3600_000
)

// run is a time in which one sender has left out no scrape of a series.
type run struct {
	to     int64  // its newest sample
	length uint32 // since its oldest one; it stops growing after 49 days
	sender uint32 // 0: the run is not used
}

// seriesCoverage is the newest runs of a series. It fills one line of the processor's cache.
type seriesCoverage struct {
	hash     uint64
	runs     [3]run
	interval uint32  // between two samples of one sender, smoothed; 0: not known yet
	ended    [3]bool // the run's newest sample is a stale marker
}

// newest returns the index of the sender's newest run; -1 if it has none.
func (c *seriesCoverage) newest(sender uint32) int {
	best := -1
	for k := range c.runs {
		if c.runs[k].sender == sender && (best < 0 || c.runs[k].to > c.runs[best].to) {
			best = k
		}
	}
	return best
}

// add notes a stored sample. One that is older than its sender's newest is ignored, so that a standby's
// samples of that time are stored too.
func (c *seriesCoverage) add(sender uint32, t int64, stale bool) {
	if k := c.newest(sender); k >= 0 {
		r := &c.runs[k]
		if t <= r.to {
			return
		}
		spacing := min(t-r.to, math.MaxUint32)
		if !c.ended[k] && c.follows(spacing) {
			r.to, r.length, c.ended[k] = t, uint32(min(int64(r.length)+spacing, math.MaxUint32)), stale
			return
		}
	}
	oldest := 0
	for k, r := range c.runs {
		if r.sender == 0 || c.runs[oldest].sender != 0 && r.to < c.runs[oldest].to {
			oldest = k
		}
	}
	c.runs[oldest], c.ended[oldest] = run{to: t, sender: sender}, stale
}

// follows reports whether no scrape is missing between two samples so far apart, and learns the interval:
// a shorter one quickly, and a longer one slowly, because it is more often a gap.
func (c *seriesCoverage) follows(spacing int64) bool {
	usual := int64(c.interval)
	switch {
	case usual == 0:
		c.interval, usual = uint32(min(spacing, longInterval)), longInterval
	case spacing < usual:
		c.interval = uint32(min((usual+spacing)/2, 2*spacing))
	default:
		c.interval = uint32(usual + (min(spacing-usual, usual)+7)/8)
	}
	return spacing <= usual*7/5
}

// judge says whether the sender's samples cover a time: one of them is at least as new, and none is missing
// there.
func (c *seriesCoverage) judge(sender uint32, t int64) peerpb.Outcome {
	newest := c.newest(sender)
	if newest < 0 {
		return peerpb.Outcome_SENDER_ABSENT
	}
	interval := int64(c.interval)
	if interval == 0 {
		interval = usualInterval
	}
	// A run also covers a moment before it. At the beginning of a series, that is the scrape by which
	// the standby was first. After a gap it is less, so that no more than 1.4 intervals stay empty.
	lead := interval * 2 / 5
	if c.runs[0].sender == 0 && c.runs[1].sender == 0 {
		lead = interval
	}
	for k, r := range c.runs {
		if onlyMarker := c.ended[k] && r.length == 0; r.sender == sender && !onlyMarker && r.to-int64(r.length)-lead <= t && t <= r.to {
			return peerpb.Outcome_STORED
		}
	}
	switch to := c.runs[newest].to; {
	case t <= to+interval:
		return peerpb.Outcome_NOT_COVERED
	case c.ended[newest]:
		return peerpb.Outcome_SENDER_ABSENT
	default:
		return peerpb.Outcome_SENDER_LAGS
	}
}

// isUsed reports whether the series has a run. The last one is taken first.
func (c *seriesCoverage) isUsed() bool { return c.runs[len(c.runs)-1].sender != 0 }

// isRecent reports whether the series has a sample at or after a time.
func (c *seriesCoverage) isRecent(since int64) bool {
	for _, r := range c.runs {
		if r.sender != 0 && r.to >= since {
			return true
		}
	}
	return false
}

// coverageTable finds the series of one tenant by their hashes, with one look into memory for most; a map
// needs three. The zero value is empty.
type coverageTable struct {
	slots []seriesCoverage // a power of two of them
	used  int
	// A hash times this random odd number names its slot by its highest bits, so that senders cannot
	// crowd one place.
	factor uint64
	shift  int
}

const minCoverageSlots = 16

// find returns the series, or the free slot where it belongs.
func (t *coverageTable) find(hash uint64) *seriesCoverage {
	for at := t.home(hash); ; at = (at + 1) & (len(t.slots) - 1) {
		if s := &t.slots[at]; s.hash == hash || !s.isUsed() {
			return s
		}
	}
}

func (t *coverageTable) home(hash uint64) int { return int(hash * t.factor >> t.shift) }

// add notes a stored sample of a series.
func (t *coverageTable) add(hash uint64, sender uint32, at int64, stale bool) {
	if 4*t.used >= 3*len(t.slots) {
		t.rebuild(math.MinInt64)
	}
	s := t.find(hash)
	if !s.isUsed() {
		s.hash = hash
		t.used++
	}
	s.add(sender, at, stale)
}

// rebuild keeps the series with a sample at or after a time, in a table with room for more.
func (t *coverageTable) rebuild(since int64) {
	old := t.slots
	t.used = 0
	for k := range old {
		if old[k].isRecent(since) {
			t.used++
		}
	}
	size := bits.Len(uint(max(t.used*3/2, minCoverageSlots-1)))
	t.slots, t.factor, t.shift = make([]seriesCoverage, 1<<size), rand.Uint64()|1, 64-size
	for k := range old {
		if old[k].isRecent(since) {
			*t.find(old[k].hash) = old[k]
		}
	}
}
