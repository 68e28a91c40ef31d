package replica

import "math"

// lastAsked holds what a replica has learned about a series from HA duplicate checks, as opposed to
// from stored samples.
type lastAsked struct {
	// t is the timestamp of the newest scrape that a standby sender has had checked for duplicates.
	// spacing is the time since that standby's previous scrape, or 0 if unknown.
	t       int64
	standby uint32
	spacing uint32
	// endedAt is the timestamp of the newest stale marker from a preferred sender, and endedBy is
	// that sender's ID.
	endedAt int64
	endedBy uint32
	// marker is true if the standby's newest sample is a stale marker.
	marker bool
}

// note records an HA duplicate check in the series' history. It also learns the scrape interval
// from a standby's evenly spaced scrapes. Otherwise, if the preferred sender regularly missed
// scrapes, the interval would be overestimated.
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
	default: // a healthy standby's queue lags by up to one scrape interval plus the failover timeout
		return !isGap(q.t-a.t-interval-q.failover, interval)
	}
}

// lacksMarker reports whether a series has ended without a stored stale marker. That happens if the
// preferred sender's marker was dropped because the standby seemed to be still scraping, and the
// standby's own, earlier marker arrives only now.
func (a *lastAsked) lacksMarker(series *seriesCoverage, q *question) bool {
	if !q.Marker || q.Preferred || a.endedBy != q.preferred {
		return false
	}
	newest, interval := series.newest(q.preferred), series.usual(longInterval)
	return newest != nil && newest.length&ended == 0 && a.endedAt > newest.to && !isGap(a.endedAt-q.t-interval-q.failover, interval)
}
