package replica

import (
	"math"
	"slices"

	"github.com/muster-metrics/muster/proto/peerpb"
)

// Times in this file are Unix milliseconds.
const (
	// usualInterval stands for the scrape interval of a series that has one sample. Its second sample
	// follows without a gap if it comes within longInterval, Prometheus' default, until a shorter interval shows.
	usualInterval = 15_000
	longInterval  = 60_000
	// present is how far from now a sample may be that has the time of its scrape, and is of no backlog.
	present = 2 * 60_000
	// coverageAge is how long a series is remembered after its newest sample: longer than Prometheus
	// keeps a backlog.
	coverageAge = 3 * 3600_000
)

// run is a time in which one sender has left out no scrape of a series.
type run struct {
	to int64 // its newest sample
	// length is the time since its oldest sample; it stops growing after 24 days. It has the bit ended if
	// the newest sample is a stale marker.
	length uint32
	sender uint32 // 0: the run is not used
}

// ended is a bit of a run's length, and guessed one of an interval that is known from two samples alone.
const ended, guessed = 1 << 31, 1 << 31

// seriesCoverage is the newest runs of a series. It fills one line of the processor's cache.
type seriesCoverage struct {
	hash     uint64
	runs     [3]run
	interval uint32 // between two scrapes of one sender or standby, smoothed; 0: not known yet
	next     uint32 // see coverageTable
}

// newest returns the sender's newest run; nil if it has none.
func (c *seriesCoverage) newest(sender uint32) (newest *run) {
	for k := range c.runs {
		if r := &c.runs[k]; r.sender == sender && (newest == nil || r.to > newest.to) {
			newest = r
		}
	}
	return newest
}

// add notes a stored sample. One that is older than its sender's newest is ignored, so that a standby's
// samples of that time are stored too.
func (c *seriesCoverage) add(sender uint32, t int64, stale bool) {
	next := run{to: t, sender: sender}
	r := c.newest(sender)
	switch {
	case r != nil && t <= r.to:
		return
	case r != nil && r.length&ended == 0 && c.follows(t-r.to):
		next.length = uint32(min(int64(r.length)+t-r.to, ended-1))
	default:
		r = c.spare()
	}
	if *r = next; stale {
		r.length |= ended
	}
}

// spare returns a run that is not used, or else the oldest.
func (c *seriesCoverage) spare() *run {
	oldest := &c.runs[0]
	for k := range c.runs {
		if r := &c.runs[k]; r.sender == 0 {
			return r
		} else if r.to < oldest.to {
			oldest = r
		}
	}
	return oldest
}

// isGap reports whether a scrape is missing between two samples so far apart.
func isGap(spacing, interval int64) bool { return 5*spacing > 7*interval }

// usual returns the interval, or what stands for it while it is not known.
func (c *seriesCoverage) usual(unknown int64) int64 {
	if c.interval == 0 {
		return unknown
	}
	return int64(c.interval &^ guessed)
}

// follows reports whether no scrape is missing between two samples so far apart, and learns the interval.
func (c *seriesCoverage) follows(spacing int64) bool {
	if spacing == int64(c.interval) && spacing < guessed { // Prometheus aligns the times of its scrapes
		return true
	}
	usual := c.usual(longInterval)
	c.learn(spacing)
	return !isGap(spacing, usual)
}

// learn takes the time between two scrapes for the interval. A single early scrape does not make the next one look
// like a gap, and a longer time counts for less, because it is more often a gap.
func (c *seriesCoverage) learn(spacing int64) {
	switch usual := c.usual(0); {
	case usual == 0:
		c.interval = uint32(min(spacing, longInterval)) | guessed
	case spacing >= usual:
		c.interval = uint32(min(usual+(min(spacing-usual, usual)+7)/8, guessed-1))
	case c.interval&guessed != 0 && isGap(usual, spacing):
		c.interval = uint32(spacing)
		c.splitFirstRun()
	default:
		c.interval = uint32(max((usual+spacing)/2, usual*3/4))
	}
}

// splitFirstRun makes two runs of the two samples from which the interval was guessed.
func (c *seriesCoverage) splitFirstRun() {
	for k, r := range c.runs {
		if r.length == 0 || r.length&ended != 0 {
			continue
		}
		c.runs[k].length = 0
		if free := c.spare(); free.sender == 0 {
			*free = run{to: r.to - int64(r.length), sender: r.sender}
		}
	}
}

// judge says whether the sender's samples cover a time: one of them is at least as new, and none is missing
// there. The sender is late with a scrape that was due before dueBefore.
func (c *seriesCoverage) judge(sender uint32, t, dueBefore, now int64) peerpb.Outcome {
	newest := c.newest(sender)
	if newest == nil {
		return peerpb.Outcome_SENDER_ABSENT
	}
	interval := c.usual(usualInterval)
	gap := int64(0) // before the newest run
	for k, r := range c.runs {
		if r.sender != sender {
			continue
		}
		if t <= r.to && t >= c.from(k, interval) {
			return peerpb.Outcome_STORED
		}
		if d := newest.to - r.to; d > 0 && (gap == 0 || d < gap) {
			gap = d
		}
	}
	switch {
	case newest.length&ended != 0 && t > newest.to+interval:
		return peerpb.Outcome_SENDER_ABSENT
	case t <= newest.to && newest.to > now+present: // that says nothing about the present
		return peerpb.Outcome_SENDER_LAGS
	case newest.length&ended != 0, t <= newest.to:
		return peerpb.Outcome_NOT_COVERED
	case newest.length > 0 && newest.to+interval >= dueBefore:
		return peerpb.Outcome_SENDER_NOT_DUE
	case t < dueBefore-present && !isGap(t-newest.to, interval): // a target's own times may be old
		return peerpb.Outcome_NOT_COVERED
	case newest.length == 0 && gap > 0 && t <= newest.to+gap: // that may be its interval
		return peerpb.Outcome_NOT_COVERED
	default:
		return peerpb.Outcome_SENDER_LAGS
	}
}

// from returns the oldest time that a run covers, which is a moment before its first sample.
func (c *seriesCoverage) from(k int, interval int64) int64 {
	r := c.runs[k]
	first := r.to - int64(r.length&^ended)
	switch {
	case r.length == ended: // a stale marker alone
		return math.MaxInt64
	case c.runs[1].sender == 0: // the series begins, and the standby may have been first by a scrape
		return first - interval
	case slices.ContainsFunc(c.runs[:], func(o run) bool { return o.sender == r.sender && o.length&ended != 0 && o.to < first }):
		return first // a scrape has failed, and the standby's next one stands for it
	default: // after a gap no more than 1.4 intervals stay empty
		return first - interval*2/5
	}
}

// reaches reports whether another sender has stored a sample at or after a time.
func (c *seriesCoverage) reaches(t int64, otherThan uint32) bool {
	return slices.ContainsFunc(c.runs[:], func(r run) bool { return r.sender != 0 && r.sender != otherThan && r.to >= t })
}

// coverageTable finds the series of one tenant by their hashes.
//
// Senders repeat the order of their series with each scrape. So each series remembers the one that followed it,
// which mostly lies beside it in memory. That saves the cache misses of a look into the map.
type coverageTable struct {
	series []seriesCoverage // the first one is no series, and covers nothing
	places map[uint64]uint32
	last   uint32 // the series that was found last
	// asked is beside series, and may be shorter. Writes of the preferred sender do not touch it.
	asked []lastAsked
}

// lastAsked is the newest scrape of a series that a standby has asked about.
type lastAsked struct {
	t       int64
	standby uint32
	spacing uint32 // since its scrape before; 0: not known
}

// noteAsked learns from a standby's scrapes of the series that was found last, if they are evenly spaced. Scrapes
// that the preferred sender misses all the time would become the interval otherwise.
func (t *coverageTable) noteAsked(standby uint32, at int64) {
	if t.last == 0 {
		return
	}
	t.asked = append(t.asked, make([]lastAsked, len(t.series)-len(t.asked))...)
	before := &t.asked[t.last]
	switch spacing, earlier := at-before.t, int64(before.spacing); {
	case before.standby != standby:
		*before = lastAsked{t: at, standby: standby}
	case spacing > 0:
		if !isGap(spacing, earlier) && !isGap(earlier, spacing) {
			t.series[t.last].learn(spacing)
		}
		before.t, before.spacing = at, uint32(min(spacing, math.MaxUint32))
	}
}

func newCoverageTable() coverageTable {
	return coverageTable{series: make([]seriesCoverage, 1), places: map[uint64]uint32{}}
}

// find returns a series; one that covers nothing if it is not known.
func (t *coverageTable) find(hash uint64) *seriesCoverage {
	at := t.series[t.last].next
	if at == 0 || t.series[at].hash != hash {
		at = t.places[hash]
	}
	t.last = at
	return &t.series[at]
}

// add returns a series of which a sample was stored. The pointer is valid until the next call.
func (t *coverageTable) add(hash uint64) *seriesCoverage {
	before := t.last
	if next := t.series[before].next; next != 0 && t.series[next].hash == hash {
		t.last = next
		return &t.series[next]
	}
	if t.find(hash); t.last == 0 {
		t.last = uint32(len(t.series))
		t.series, t.places[hash] = append(t.series, seriesCoverage{hash: hash}), t.last
	}
	if t.last != before {
		t.series[before].next = t.last
	}
	return &t.series[t.last]
}

// forget removes the series without a sample at or after a time, if they are many.
func (t *coverageTable) forget(before int64) {
	isRecent := func(s *seriesCoverage) bool {
		return slices.ContainsFunc(s.runs[:], func(r run) bool { return r.sender != 0 && r.to >= before })
	}
	old, recent := t.series, 0
	for k := range old {
		if isRecent(&old[k]) {
			recent++
		}
	}
	if 4*recent >= 3*len(old) {
		return
	}
	*t = coverageTable{series: make([]seriesCoverage, 1, 1+recent), places: make(map[uint64]uint32, recent)}
	for k := range old {
		if s := &old[k]; isRecent(s) {
			s.next = 0
			*t.add(s.hash) = *s
		}
	}
}
