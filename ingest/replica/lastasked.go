package replica

import "math"

// lastAsked is what questions have shown about a series, beyond the samples that were stored.
type lastAsked struct {
	// t is the newest scrape that a standby has asked about, and spacing the time since its scrape before; 0: not known.
	t       int64
	standby uint32
	spacing uint32
	// endedAt is the time of the newest stale marker of a preferred sender, endedBy.
	endedAt int64
	endedBy uint32
	// marker means that the standby's scrape at t is a stale marker.
	marker bool
}

// note records a question. It learns the interval from a standby's scrapes if they are evenly spaced: scrapes
// that the preferred sender misses all the time would become the interval otherwise.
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

// isScraped reports whether a standby other than the asker still scrapes the series at the time of a question.
func (a *lastAsked) isScraped(q *question, interval int64) bool {
	switch {
	case a.standby == 0 || a.standby == q.ID:
		return false
	case a.marker:
		return isGap(a.t-q.t, interval)
	default: // the queue of a healthy standby is behind by up to an interval and failover
		return !isGap(q.t-a.t-interval-q.failover, interval)
	}
}

// lacksMarker reports whether a standby's stale marker shows that the preferred sender's later
// marker, which was dropped for this standby's sake, was the end of the series after all.
func (a *lastAsked) lacksMarker(series *seriesCoverage, q *question) bool {
	if !q.Marker || q.Preferred || a.endedBy != q.preferred {
		return false
	}
	newest, interval := series.newest(q.preferred), series.usual(longInterval)
	return newest != nil && newest.length&ended == 0 && a.endedAt > newest.to && !isGap(a.endedAt-q.t-interval-q.failover, interval)
}
