package replica

import (
	"maps"
	"time"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

// standbysPerGroup limits the tracked standby senders of a tenant to this number per allowed HA
// group, because senders can make up any number of names.
const standbysPerGroup = 4

// presence records when a standby started sending without a pause, and when it was last seen.
type presence struct{ since, last time.Time }

// standbyLog tracks which HA standbys of a tenant have just started or resumed sending. After an
// outage both senders of a pair have a backlog older than the failover timeout, which would be
// stored twice if the standby reconnected first.
type standbyLog map[uint32]presence

// answer records a request from an HA standby. If the standby has been sending for less
// than the failover timeout, it returns STANDBY_RETURNS, which holds back the standby's samples. A
// pause during that period does not restart the period; otherwise a sender that retries rarely would
// wait forever.
func (l standbyLog) answer(standby uint32, now time.Time, o *sendergroup.Options) peerpb.Outcome {
	p, known := l[standby]
	if o == nil || !known && len(l) >= standbysPerGroup*o.MaxGroups {
		return peerpb.Outcome_NOT_COVERED
	}
	if !known || now.Sub(p.last) > o.Failover && p.last.Sub(p.since) >= o.Failover {
		p.since = now
	}
	l[standby] = presence{p.since, now}
	if now.Sub(p.since) < o.Failover {
		return peerpb.Outcome_STANDBY_RETURNS
	}
	return peerpb.Outcome_NOT_COVERED
}

// forget removes the standbys that have not been seen since the given time.
func (l standbyLog) forget(since time.Time) {
	maps.DeleteFunc(l, func(_ uint32, p presence) bool { return p.last.Before(since) })
}
