package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// maxLatePeriods is the maximum number of recorded periods in which late samples were accepted.
	// Beyond it, the two oldest periods are merged, including the time between them.
	maxLatePeriods = 64
	// maxLateFor is the longest period of accepting late samples that one command can start.
	maxLateFor = 7 * Day
)

// acceptLate starts or extends a period in which samples older than every tenant's out-of-order
// window are accepted. After an outage several nodes request this at once, so a request that an
// existing period covers changes nothing.
func acceptLate(e *edit, c *clusterpb.AcceptLate) (uint64, *clusterpb.Refusal) {
	late, span := c.GetLatenessMs(), c.GetForMs()
	if late <= 0 || late > maxWindow {
		return 0, Invalid("lateness", "lateness of %dms: want more than 0, and at most %dms", late, maxWindow)
	}
	if span <= 0 || span > maxLateFor {
		return 0, Invalid("for", "late samples for %dms: want more than 0, and at most %dms", span, maxLateFor)
	}
	if half := e.timeMs + span/2; e.next.Lateness(half, half) >= late {
		return 0, nil
	}
	e.setCluster(func(cl *clusterpb.Cluster) {
		cl.LatePeriods = joinPeriods(extendPeriods(cl.GetLatePeriods(), &clusterpb.LatePeriod{BeginMs: e.timeMs, EndMs: e.timeMs + span, LatenessMs: late}))
	})
	e.changed.Settings = true
	e.setEvent("late samples accepted", "", fmt.Sprintf("up to %v older than their write, until %s",
		time.Duration(late)*time.Millisecond, TimeText(e.timeMs+span)))
	return 0, nil
}

// extendPeriods adds a period in which late samples are accepted, or extends a running period that
// allows the same maximum sample age.
func extendPeriods(all []*clusterpb.LatePeriod, p *clusterpb.LatePeriod) []*clusterpb.LatePeriod {
	all = slices.Clone(all)
	for i, old := range all {
		if old.GetLatenessMs() == p.GetLatenessMs() && old.GetBeginMs() <= p.GetBeginMs() && old.GetEndMs() >= p.GetBeginMs() {
			all[i] = &clusterpb.LatePeriod{BeginMs: old.GetBeginMs(), EndMs: max(old.GetEndMs(), p.GetEndMs()), LatenessMs: p.GetLatenessMs()}
			return all
		}
	}
	return append(all, p)
}

// joinPeriods merges the two oldest periods of accepting late samples until at most maxLatePeriods
// remain.
func joinPeriods(all []*clusterpb.LatePeriod) []*clusterpb.LatePeriod {
	for len(all) > maxLatePeriods {
		a, b := all[0], all[1]
		all = append([]*clusterpb.LatePeriod{{
			BeginMs: min(a.GetBeginMs(), b.GetBeginMs()), EndMs: max(a.GetEndMs(), b.GetEndMs()), LatenessMs: max(a.GetLatenessMs(), b.GetLatenessMs()),
		}}, all[2:]...)
	}
	return all
}

// OutageBacklog is the maximum age, in milliseconds, at which the cluster still accepts samples that
// senders buffered during an outage, unless out_of_order_window allows more. An outage up to this long
// loses no samples.
const OutageBacklog = Day

const (
	// MinLateness is the smallest sample age limit, in milliseconds, that a node requests when it asks the
	// cluster to accept late samples. The node doubles this value until it covers the age of the samples.
	MinLateness = 4 * hour
	// LatePeriodLength is how long late samples are accepted before a node must renew the request,
	// in milliseconds. It is longer than any expected period without a leader.
	LatePeriodLength = Day
)
