package arrivals

import (
	"cmp"
	"slices"
	"time"

	"github.com/prometheus/common/model"
)

const (
	// A tenant writes around the clock if it was active for minActivity of the day before its last write.
	minActivity = day - 75*time.Minute
	day         = 24 * time.Hour
	// maxPeriods also limits the gaps within that day, so that a job with short, recurring pauses does not qualify.
	maxPeriods = 8
	// maxDecline is the time for which such a tenant may write irregularly before it stops, as in a crash loop.
	maxDecline = 3 * time.Hour
)

// An activity holds the latest periods in which a tenant's senders wrote, whatever the age of their samples. The newest
// period is the first, and unused periods are zero.
type activity [maxPeriods]Period

// add joins the periods that are at most a pause apart. Adding another node's activity therefore closes the gaps that
// stem from a node's own absence.
func (a *activity) add(pause time.Duration, periods ...Period) {
	all := slices.Concat(a[:], periods)
	slices.SortFunc(all, func(p, q Period) int { return cmp.Compare(q.Until, p.Until) })
	*a = activity{all[0]}
	last := 0
	for _, p := range all[1:] {
		switch {
		case p.Until < a.latest().Add(-day):
		case p.Until.Add(pause) >= a[last].From:
			a[last].From = min(a[last].From, p.From)
		case last+1 < len(a):
			last++
			a[last] = p
		}
	}
}

func (a *activity) latest() model.Time { return a[0].Until }

func (a *activity) isAroundTheClock() bool {
	var active time.Duration
	for _, p := range a {
		from := max(p.From, a.latest().Add(-day))
		active += max(p.Until.Sub(from), 0)
	}
	return active >= minActivity
}
