package replica

import (
	"cmp"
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
	to int64 // its newest sample that is no stale marker
	// length is the time since its oldest sample; it stops growing after 24 days. It has the bit ended if
	// a stale marker was stored after it.
	length uint32
	sender uint32 // 0: the run is not used
}

// ended is a bit of a run's length, and guessed one of an interval that is known from two samples alone.
const ended, guessed = 1 << 31, 1 << 31

// first returns the time of the run's oldest sample.
func (r run) first() int64 { return r.to - int64(r.length&^ended) }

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
	case stale:
		if r != nil {
			r.length |= ended
		}
		return
	case r != nil && r.length&ended == 0 && c.follows(t-r.to):
		next.length = uint32(min(int64(r.length)+t-r.to, ended-1))
	default:
		r = c.spare()
	}
	*r = next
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

// margin is the least distance between samples of different senders. A scrape reads its values some time after
// its timestamp, and clocks differ, so closer samples of a counter may be in the wrong order and look like a reset.
func margin(interval int64) int64 { return interval * 2 / 5 }

// usual returns the interval, or what stands for it while it is not known.
func (c *seriesCoverage) usual(unknown int64) int64 {
	switch {
	case c.interval == 0:
		return unknown
	case c.interval&guessed != 0: // a longer first spacing may be a gap
		return min(int64(c.interval&^guessed), longInterval)
	default:
		return int64(c.interval)
	}
}

// follows reports whether no scrape is missing between two samples so far apart, and learns the interval.
func (c *seriesCoverage) follows(spacing int64) bool {
	if spacing == int64(c.interval) && spacing < guessed { // Prometheus aligns the times of its scrapes
		return true
	}
	usual := c.usual(longInterval)
	c.learn(spacing)
	return !isGap(spacing, usual) && !c.mayBeGap()
}

// mayBeGap reports whether the interval is guessed from a spacing that is longer than longInterval.
func (c *seriesCoverage) mayBeGap() bool {
	return c.interval&guessed != 0 && c.interval&^guessed > longInterval*21/20
}

// learn takes the time between two scrapes for the interval. A single early scrape does not make the next one look
// like a gap, and a longer time counts for less, because it is more often a gap.
func (c *seriesCoverage) learn(spacing int64) {
	switch usual, first := c.usual(0), int64(c.interval&^guessed); {
	case usual == 0:
		c.interval = uint32(min(spacing, guessed-1)) | guessed
	case first > usual && spacing > usual && !isGap(spacing, first) && !isGap(first, spacing): // it was no gap
		c.interval = uint32(min(first, spacing))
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

// judge answers a question by the runs: STORED if another sender's run covers the time, and otherwise what the
// preferred sender does. asked is of the same series.
func (c *seriesCoverage) judge(q *question, asked *lastAsked) peerpb.Outcome {
	interval := c.usual(usualInterval)
	if c.mayBeGap() {
		interval = usualInterval
	}
	if c.covers(q, interval) {
		return peerpb.Outcome_STORED
	}
	newest := c.newest(q.preferred)
	if newest == nil {
		return peerpb.Outcome_SENDER_ABSENT
	}
	hasEnded := newest.length&ended != 0 || asked.endedBy == q.preferred && asked.endedAt > newest.to
	switch t := q.t; {
	case t <= newest.to && newest.to > q.now+present: // that says nothing about the present
		return peerpb.Outcome_SENDER_LAGS
	case t <= newest.to:
		return peerpb.Outcome_NOT_COVERED
	case hasEnded && (q.Marker || t > newest.to+2*interval):
		return peerpb.Outcome_SENDER_ABSENT
	case hasEnded:
		return peerpb.Outcome_NOT_COVERED
	case !q.isDue(newest.to, c.usual(cmp.Or(q.likelyInterval, longInterval))):
		return peerpb.Outcome_SENDER_NOT_DUE
	case t < q.dueBefore-present && !isGap(t-newest.to, interval): // a target's own times may be old
		return peerpb.Outcome_NOT_COVERED
	case c.interval == 0, t <= newest.to+int64(c.interval&^guessed) && c.interval&guessed != 0: // the interval may be longer
		return peerpb.Outcome_NOT_COVERED
	default:
		return peerpb.Outcome_SENDER_LAGS
	}
}

// covers reports whether the time of a question is in another sender's run, or within the margin around one. So no
// more than 1.4 intervals stay empty.
func (c *seriesCoverage) covers(q *question, interval int64) bool {
	before, after := margin(interval), margin(interval)
	if c.runs[1].sender == 0 && !q.Preferred { // the series begins, and the standby may have been first by a scrape
		before = interval
	}
	if q.Marker { // it may be the end of the series
		after = 0
	}
	return slices.ContainsFunc(c.runs[:], func(r run) bool {
		return q.isCoveredBy(r.sender) && r.first()-before <= q.t && q.t <= r.to+after
	})
}

// reaches reports whether another sender may have stored a sample or a stale marker at or after a time.
func (c *seriesCoverage) reaches(t int64, otherThan uint32) bool {
	return slices.ContainsFunc(c.runs[:], func(r run) bool {
		return r.sender != 0 && r.sender != otherThan && (r.to >= t || r.length&ended != 0)
	})
}

// coverageTable finds the series of one tenant by their hashes.
//
// Senders repeat the order of their series with each scrape. So each series remembers the one that followed it,
// which mostly lies beside it in memory. That saves the cache misses of a look into the map.
type coverageTable struct {
	series []seriesCoverage // the first one is no series, and covers nothing
	places map[uint64]uint32
	last   uint32 // the series that was found last
	// questions is beside series, and may be shorter. Most writes of the preferred sender do not touch it.
	questions []lastAsked
}

// asked returns what questions have shown about the series that was found last.
func (t *coverageTable) asked() *lastAsked {
	t.questions = append(t.questions, make([]lastAsked, len(t.series)-len(t.questions))...)
	return &t.questions[t.last]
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
	old, questions, recent := t.series, t.questions, 0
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
			if k < len(questions) {
				*t.asked() = questions[k]
			}
		}
	}
}
