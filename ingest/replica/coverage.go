package replica

import (
	"cmp"
	"slices"

	"github.com/muster-metrics/muster/proto/peerpb"
)

// Times in this file are Unix milliseconds.
const (
	// usualInterval is the scrape interval assumed for a series with only one sample. longInterval
	// is Prometheus' default scrape interval: until a shorter interval is observed, a second sample
	// within that time does not imply a missed scrape.
	usualInterval = 15_000
	longInterval  = 60_000
	// present is how far a sample's timestamp can be from the current time if the timestamp
	// is the time of the scrape and the sample was not delayed in a backlog.
	present = 2 * 60_000
	// coverageAge is how long HA deduplication remembers a series after its newest sample. It is
	// longer than Prometheus keeps a backlog.
	coverageAge = 3 * 3600_000
)

// A run is a period in which one HA sender has missed no scrape of a series.
type run struct {
	to int64 // timestamp of the period's newest sample that is not a stale marker
	// length is the time from the oldest to the newest sample of a period without missed
	// scrapes, capped at 24 days. Its top bit (ended) is set if a stale marker was stored after the
	// period.
	length uint32
	sender uint32 // HA sender ID; 0 if this entry is unused
}

// ended is set in run.length if a stale marker followed the samples. The guessed flag is
// set in seriesCoverage.interval if the scrape interval is based on only two samples.
const ended, guessed = 1 << 31, 1 << 31

// first returns the timestamp of the oldest sample in a period without missed scrapes.
func (r run) first() int64 { return r.to - int64(r.length&^ended) }

// seriesCoverage holds, for one series, the most recent periods in which an HA sender missed no
// scrape. It fills one CPU cache line.
type seriesCoverage struct {
	hash     uint64
	runs     [3]run
	interval uint32 // smoothed scrape interval; 0 if not known yet
	next     uint32 // index of the series that followed this one in the most recent write; see coverageTable
}

// newest returns the sender's most recent period without missed scrapes, or nil if it has none.
func (c *seriesCoverage) newest(sender uint32) (newest *run) {
	for k := range c.runs {
		if r := &c.runs[k]; r.sender == sender && (newest == nil || r.to > newest.to) {
			newest = r
		}
	}
	return newest
}

// add records a sample that was stored from an HA sender. A sample older than its sender's newest
// sample is not recorded, so a standby's samples at that time are not dropped as duplicates.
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

// spare returns the entry to use for a new period of consecutive scrapes: an unused one, or else
// the oldest.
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

// isGap reports whether the spacing between two samples implies a missed scrape at the given
// interval.
func isGap(spacing, interval int64) bool { return 5*spacing > 7*interval }

// margin returns the minimum time between stored samples of different HA senders. A scrape reads
// its values some time after its timestamp, and clocks differ, so closer samples of a counter could
// be in the wrong order and look like a reset.
func margin(interval int64) int64 { return interval * 2 / 5 }

// usual returns the scrape interval of the series, or the argument if the interval is not known
// yet.
func (c *seriesCoverage) usual(unknown int64) int64 {
	switch {
	case c.interval == 0:
		return unknown
	case c.interval&guessed != 0: // cap an interval guessed from two samples, which may span missed scrapes
		return min(int64(c.interval&^guessed), longInterval)
	default:
		return int64(c.interval)
	}
}

// follows reports whether two samples with the given spacing are consecutive scrapes, and updates
// the estimated interval.
func (c *seriesCoverage) follows(spacing int64) bool {
	if spacing == int64(c.interval) && spacing < guessed { // fast path: Prometheus aligns scrape timestamps, so the spacing usually matches exactly
		return true
	}
	usual := c.usual(longInterval)
	c.learn(spacing)
	return !isGap(spacing, usual) && !c.mayBeGap()
}

// mayBeGap reports whether the estimated scrape interval may really span missed scrapes, because it
// is based on only two samples that are more than longInterval apart.
func (c *seriesCoverage) mayBeGap() bool {
	return c.interval&guessed != 0 && c.interval&^guessed > longInterval*21/20
}

// learn updates the estimated scrape interval with the time between two samples. The estimate is
// smoothed, so that one early scrape does not make the next one look like a missed scrape. Longer
// times get less weight, because they more often span missed scrapes.
func (c *seriesCoverage) learn(spacing int64) {
	switch usual, first := c.usual(0), int64(c.interval&^guessed); {
	case usual == 0:
		c.interval = uint32(min(spacing, guessed-1)) | guessed
	case first > usual && spacing > usual && !isGap(spacing, first) && !isGap(first, spacing): // two similar long spacings confirm a long interval rather than missed scrapes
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

// splitFirstRun corrects the record after the two samples from which the scrape interval was
// guessed have turned out to span missed scrapes. It splits their period into two periods of one
// sample each.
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

// judge checks whether the queried sample is an HA duplicate. It returns STORED if another sender's
// consecutive scrapes cover the timestamp, and otherwise an outcome that describes the preferred
// sender, such as lagging or absent. The lastAsked argument is the query history of the same
// series.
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
	case t <= newest.to && newest.to > q.now+present: // a sample in the future does not show that the sender is up to date
		return peerpb.Outcome_SENDER_LAGS
	case t <= newest.to:
		return peerpb.Outcome_NOT_COVERED
	case hasEnded && (q.Marker || t > newest.to+2*interval):
		return peerpb.Outcome_SENDER_ABSENT
	case hasEnded:
		return peerpb.Outcome_NOT_COVERED
	case !q.isDue(newest.to, c.usual(cmp.Or(q.likelyInterval, longInterval))):
		return peerpb.Outcome_SENDER_NOT_DUE
	case t < q.dueBefore-present && !isGap(t-newest.to, interval): // timestamps set by the scrape target may be old although the sender is not lagging
		return peerpb.Outcome_NOT_COVERED
	case c.interval == 0, t <= newest.to+int64(c.interval&^guessed) && c.interval&guessed != 0: // the real scrape interval may be longer than the estimate, so do not report lag
		return peerpb.Outcome_NOT_COVERED
	default:
		return peerpb.Outcome_SENDER_LAGS
	}
}

// covers reports whether the queried timestamp lies within another HA sender's consecutive scrapes,
// or within 0.4 scrape intervals of them. As a result, stored samples are at most 1.4 intervals
// apart.
func (c *seriesCoverage) covers(q *question, interval int64) bool {
	before, after := margin(interval), margin(interval)
	if c.runs[1].sender == 0 && !q.Preferred { // at the start of a series, the standby may be one scrape ahead
		before = interval
	}
	if q.Marker { // a stale marker after the other sender's last sample may be the real end of the series
		after = 0
	}
	return slices.ContainsFunc(c.runs[:], func(r run) bool {
		return q.isCoveredBy(r.sender) && r.first()-before <= q.t && q.t <= r.to+after
	})
}

// reaches reports whether a sender other than otherThan may have stored a sample or a stale marker
// at or after t.
func (c *seriesCoverage) reaches(t int64, otherThan uint32) bool {
	return slices.ContainsFunc(c.runs[:], func(r run) bool {
		return r.sender != 0 && r.sender != otherThan && (r.to >= t || r.length&ended != 0)
	})
}

// coverageTable records, for each of a tenant's series, the periods for which samples from each HA
// sender are stored. It is indexed by series hash.
//
// Senders send their series in the same order after each scrape. Each entry therefore remembers the
// series that followed it, which is usually adjacent in memory. That avoids the cache misses of a
// map lookup.
type coverageTable struct {
	series []seriesCoverage // entries of all series; index 0 is an empty sentinel for unknown series
	places map[uint64]uint32
	last   uint32 // index of the most recently found series
	// questions holds each series' history of duplicate checks, at the same index as in
	// the series slice, and may be shorter. It is separate because most writes of the preferred
	// sender do not access it.
	questions []lastAsked
}

// asked returns the history of HA duplicate checks for the series that was last looked
// up.
func (t *coverageTable) asked() *lastAsked {
	t.questions = append(t.questions, make([]lastAsked, len(t.series)-len(t.questions))...)
	return &t.questions[t.last]
}

func newCoverageTable() coverageTable {
	return coverageTable{series: make([]seriesCoverage, 1), places: map[uint64]uint32{}}
}

// find returns the record of which HA senders' samples are stored for a series, or an empty
// sentinel if the series is unknown.
func (t *coverageTable) find(hash uint64) *seriesCoverage {
	at := t.series[t.last].next
	if at == 0 || t.series[at].hash != hash {
		at = t.places[hash]
	}
	t.last = at
	return &t.series[at]
}

// add returns the record of which HA senders' samples are stored for a series, and creates it if
// necessary. The pointer is valid until the next call.
func (t *coverageTable) add(hash uint64) *seriesCoverage {
	before := t.last
	if next := t.series[before].next; next != 0 && t.series[next].hash == hash {
		t.last = next
		return &t.series[next]
	}
	t.find(hash)
	if t.last == 0 {
		t.last = uint32(len(t.series))
		t.series, t.places[hash] = append(t.series, seriesCoverage{hash: hash}), t.last
	}
	if t.last != before {
		t.series[before].next = t.last
	}
	return &t.series[t.last]
}

// forget removes the series that have no sample at or after the given time, if they make up more
// than a quarter of the table.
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
