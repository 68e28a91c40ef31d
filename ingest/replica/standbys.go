package replica

import (
	"maps"
	"time"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

// standbysPerGroup bounds the standbys of a tenant that are remembered: senders choose their names.
const standbysPerGroup = 4

// presence is when a standby was last asked about, and since when without a pause.
type presence struct{ since, last time.Time }

// standbyLog knows which standbys of a tenant have just begun to send, or to send again. After an outage both
// senders have a backlog that is older than failover, and it would be stored twice if the standby were back first.
type standbyLog map[uint32]presence

// answer notes a question about a standby, and says whether it has been here for less than failover. A pause
// after it was held back begins nothing anew: a sender that repeats seldom would never be through.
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

// forget removes the standbys that have been silent since a time.
func (l standbyLog) forget(since time.Time) {
	maps.DeleteFunc(l, func(_ uint32, p presence) bool { return p.last.Before(since) })
}
