// Package arrivals tracks when the senders' samples arrive, so that rules can tell late samples from absent ones.
//
// Each node keeps one Record per tenant. It adds its own writes, and exchanges the changed records with a few
// members. A lost record costs no samples: the tenant then counts as one that does not write steadily.
package arrivals

import (
	"slices"
	"time"

	"github.com/prometheus/common/model"
)

const (
	// A tenant writes steadily after steadyWrites writes of newer samples over steadyAfter, unless its newest sample
	// usually gets older than maxSteadyLag.
	steadyWrites = 3
	steadyAfter  = 20 * time.Second
	maxSteadyLag = 6 * time.Minute
	fewLags      = 12
	maxLags      = 15
	// maxBacklog is the time after which samples that keep arriving late define the usual lag.
	maxBacklog = time.Hour
	// MaxBackoff is the longest pause between the retries of common senders.
	MaxBackoff = time.Minute
	// A tenant counts as stopped from stoppedAfter until stoppedFor after its last write.
	stoppedAfter = 5 * time.Minute
	stoppedFor   = 24 * time.Hour
)

// A Period is the latest time range in which a condition held. Until lies in the future while it holds.
type Period struct {
	From  model.Time `json:"from,omitzero"`
	Until model.Time `json:"until,omitzero"`
}

// Lasts reports whether the period has not ended before the given time.
func (p Period) Lasts(at time.Time) bool { return !p.Until.Time().Before(at) }

// join returns the union of two periods, or the later one if they are further apart than the pause.
func (p Period) join(other Period, pause time.Duration) Period {
	switch {
	case p.Until.Add(pause) < other.From:
		return other
	case other.Until.Add(pause) < p.From:
		return p
	default:
		return Period{min(p.From, other.From), max(p.Until, other.Until)}
	}
}

// Delays holds the periods in which a tenant's samples were outstanding.
type Delays struct {
	// Gap begins at the last sample before no sender was current, and includes the delivery of the backlogs.
	Gap Period `json:"gap,omitzero"`
	// Deferred covers the writes that got 429 or 503.
	Deferred Period `json:"deferred,omitzero"`
	// Unwritten covers the failed writes of rules that kept running. It says nothing about the senders.
	Unwritten Period `json:"unwritten,omitzero"`
}

// A rhythm describes how a tenant usually writes.
type rhythm struct {
	// Newest is the timestamp of the newest sample. First and Arrived are the first and the last time that it rose.
	Newest  model.Time `json:"newest"`
	First   model.Time `json:"first"`
	Arrived model.Time `json:"arrived"`
	Writes  int        `json:"writes"`
	// Lags holds the greatest age of the newest sample in each recent minute with writes, in seconds. The current
	// minute is the first, and began at Minute.
	Lags   [maxLags]int64 `json:"lags"`
	Minute model.Time     `json:"minute"`
}

// usualLag is the upper quartile, which recurring pauses change, but single incidents do not. Of few minutes, it is
// the median.
func (r *rhythm) usualLag() time.Duration {
	all := r.Lags
	known := slices.DeleteFunc(all[:], func(seconds int64) bool { return seconds == 0 })
	if len(known) == 0 {
		return 0
	}
	slices.Sort(known)
	if len(known) < fewLags {
		return time.Duration(known[(len(known)-1)/2]) * time.Second
	}
	return time.Duration(known[len(known)*3/4]) * time.Second
}

func (r *rhythm) isSteady() bool {
	return r.Writes >= steadyWrites && r.Arrived.Sub(r.First) >= steadyAfter && r.usualLag() <= maxSteadyLag
}

func (r *rhythm) addLag(now model.Time) {
	if now.Sub(r.Minute) >= time.Minute {
		copy(r.Lags[1:], r.Lags[:])
		r.Lags[0] = 0
		r.Minute = now
	}
	r.Lags[0] = max(r.Lags[0], int64(now.Sub(r.Newest)/time.Second)+1)
}

// A Record describes the writes of one tenant on all nodes.
type Record struct {
	Incarnation uint64 `json:"incarnation"`
	rhythm
	Delays
	// Resumed is the last time at which samples arrived while no sender was current.
	Resumed model.Time `json:"resumed,omitzero"`
	// Normal is the last time at which samples arrived well outside a gap.
	Normal model.Time `json:"normal,omitzero"`
	// Active includes deferred writes, and writes of old samples.
	Active activity `json:"active,omitzero"`
	// AroundTheClock is the last write that ended a day of activity.
	AroundTheClock model.Time `json:"around_the_clock,omitzero"`
}

// writes sums up a node's write requests in one round.
type writes struct {
	// newest and slowest are the highest and the lowest of the requests' newest timestamps.
	newest, slowest             model.Time
	stored, deferred, unwritten bool
}

// isLate reports whether a timestamp is older than the tenant's newest sample usually gets. The margin covers jitter
// and the exchange between nodes.
func (r *Record) isLate(timestamp, now model.Time, margin time.Duration) bool {
	return r.isSteady() && now.Sub(timestamp) > r.usualLag()+margin
}

// currentGap returns Gap, extended to the present if no sender is current.
func (r *Record) currentGap(now model.Time, margin time.Duration) Period {
	if !r.isLate(r.Newest, now, margin) {
		return r.Gap
	}
	return r.Gap.join(Period{r.Newest, now.Add(margin)}, 0)
}

func (r *Record) add(w writes, now model.Time, margin time.Duration) {
	present := Period{now, now.Add(margin)}
	if w.stored || w.deferred {
		r.addActivity(margin, Period{now, now})
	}
	if w.deferred {
		r.Deferred = r.Deferred.join(present, MaxBackoff)
	}
	if w.unwritten {
		r.Unwritten = r.Unwritten.join(present, MaxBackoff)
	}
	if w.newest == 0 {
		return
	}
	switch {
	case r.isLate(r.Newest, now, margin):
		r.Gap = r.currentGap(now, margin)
		r.Resumed = now
	case now > r.Gap.Until.Add(MaxBackoff):
		r.Normal = now
	case w.slowest < r.Resumed && r.isLate(w.slowest, now, margin):
		r.Gap.Until = present.Until
	}
	newest := min(w.newest, now)
	if newest <= r.Newest {
		return
	}
	isBacklog := r.Resumed == now && r.isLate(w.slowest, now, margin) && now.Sub(r.Gap.From) < maxBacklog
	if r.Writes == 0 {
		r.First = now
	} else if !isBacklog {
		r.addLag(now)
	}
	r.Newest = newest
	r.Arrived = now
	r.Writes = min(r.Writes+1, steadyWrites)
}

// merge adds another node's record. The rhythm with the longer history wins, and then the more recent one.
func (r *Record) merge(other Record, margin time.Duration) {
	newest := max(r.Newest, other.Newest)
	arrived := max(r.Arrived, other.Arrived)
	isLonger := other.Writes > 0 && (r.Writes == 0 || other.First < r.First)
	if isLonger || (other.First == r.First && other.Arrived > r.Arrived) {
		r.rhythm = other.rhythm
	}
	r.Newest = newest
	r.Arrived = arrived
	r.Resumed = max(r.Resumed, other.Resumed)
	r.Normal = max(r.Normal, other.Normal)
	r.Gap = r.Gap.join(other.Gap, 0)
	if r.Gap.From < r.Normal.Add(-r.usualLag()-MaxBackoff) && r.Normal < r.Resumed { // a node has taken its own absence for a gap
		r.Gap.From = r.Normal.Add(-r.usualLag())
	}
	r.Deferred = r.Deferred.join(other.Deferred, MaxBackoff)
	r.Unwritten = r.Unwritten.join(other.Unwritten, MaxBackoff)
	r.AroundTheClock = max(r.AroundTheClock, other.AroundTheClock)
	if other.Active.latest() == 0 && other.isSteady() { // release 0.7.0 records only the last gap
		other.Active[0] = Period{min(max(other.First, other.Gap.Until), other.Arrived), other.Arrived}
	}
	r.addActivity(margin, other.Active[:]...)
}

func (r *Record) addActivity(margin time.Duration, periods ...Period) {
	r.Active.add(min(r.maxSilence(margin), maxSteadyLag+margin), periods...)
	if r.Active.isAroundTheClock() {
		r.AroundTheClock = r.Active.latest()
	}
}

// lastWrite returns the time at which a sender's write was last stored or deferred.
func (r *Record) lastWrite(margin time.Duration) model.Time {
	return max(r.Active.latest(), r.Arrived, r.Deferred.Until.Add(-margin))
}

// maxSilence returns the time without a write after which the senders have stopped.
func (r *Record) maxSilence(margin time.Duration) time.Duration {
	return max(stoppedAfter, 3*min(r.usualLag(), maxSteadyLag)+margin)
}

func (r *Record) isStopped(now model.Time, margin time.Duration) bool {
	last := r.lastWrite(margin)
	silence := now.Sub(last)
	return last.Sub(r.AroundTheClock) <= maxDecline && silence > r.maxSilence(margin) && silence <= stoppedFor
}
