package replica

import "math"

// lastAsked holds the information about a series that comes from coverage queries rather than from
// stored samples.
type lastAsked struct {
	// t is the timestamp of the newest scrape that a standby has queried. spacing is the time since
	// that standby's previous scrape, or 0 if unknown.
	t       int64
	standby uint32
	spacing uint32
	// endedAt is the timestamp of the newest stale marker from a preferred sender, and endedBy is
	// that sender's ID.
	endedAt int64
	endedBy uint32
	// marker is true if the standby's sample at t is a stale marker.
	marker bool
}

// note records a coverage query. It also learns the scrape interval from a standby's evenly spaced
// scrapes. Otherwise, if the preferred sender regularly missed scrapes, its gaps would be mistaken
// for the interval.
func (a *lastAsked) note(series *seriesCoverage, q *question) {
	switch spacing, earlier := q.t-a.t, int64(a.spacing); {
	case q.Exemplar || q.ID == 0:
	case q.Preferred:
		if q.Marker {
			a.endedAt, a.endedBy = q.t, q.ID
		}
	case a.standby != q.ID:
		a.t, a.standby, a.spacing, a.marker = q.t, q.ID, 0, q.Marker
	case spacing > 0:
		if !isGap(spacing, earlier) && !isGap(earlier, spacing) {
			series.learn(spacing)
		}
		a.t, a.spacing, a.marker = q.t, uint32(min(spacing, math.MaxUint32)), q.Marker
	}
}

// isScraped reports whether a standby other than the querying sender still scrapes the series at
// the queried time.
func (a *lastAsked) isScraped(q *question, interval int64) bool {
	switch {
	case a.standby == 0 || a.standby == q.ID:
		return false
	case a.marker:
		return isGap(a.t-q.t, interval)
	default: // a healthy standby's queue lags by up to one interval plus the failover time
		return !isGap(q.t-a.t-interval-q.failover, interval)
	}
}

// lacksMarker reports whether a standby's stale marker shows that the series did end with the
// preferred sender's later marker, which was dropped because the standby seemed to be still
// scraping.
func (a *lastAsked) lacksMarker(series *seriesCoverage, q *question) bool {
	if !q.Marker || q.Preferred || a.endedBy != q.preferred {
		return false
	}
	newest, interval := series.newest(q.preferred), series.usual(longInterval)
	return newest != nil && newest.length&ended == 0 && a.endedAt > newest.to && !isGap(a.endedAt-q.t-interval-q.failover, interval)
}
