package state

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Epochs and gaps are ranges of write times, but queries ask for timestamps. This file records how far
// the two can differ: by the tenants' windows, and by more while senders deliver a backlog.

// clockSlack is the allowance for clock skew and latency between a sample's timestamp and its write
// time, on top of the tenant's windows, in milliseconds.
const clockSlack = 2 * 60 * 1000

// ReachOf returns a function that maps a range of write times to the range of timestamps that a
// tenant's samples can have. A nil tenant stands for all tenants without Windows of their own. Every
// check for completeness must use it, so that all agree on the extent of a loss.
func (s *clusterFacts) ReachOf(t *clusterpb.Tenant) ring.Reach {
	if len(s.cluster.GetWindows()) == 0 {
		return s.Reach()
	}
	return func(written ring.Period) ring.Period {
		w := written.Widen(clockSlack)
		out := ring.Period{Begin: w.Begin - s.backlogAge(w.Begin, w.End), End: w.End}
		for _, periods := range [][]*clusterpb.WindowPeriod{s.cluster.GetWindows(), t.GetWindows()} {
			for _, p := range periods {
				if begin, end := max(w.Begin, cmp.Or(p.GetBeginMs(), w.Begin)), min(w.End, cmp.Or(p.GetEndMs(), w.End)); begin <= end {
					out = ring.Period{Begin: min(out.Begin, begin-p.GetPastMs()), End: max(out.End, end+p.GetFutureMs())}
				}
			}
		}
		return out
	}
}

// Reach is like ReachOf, but covers all tenants at once.
func (s *clusterFacts) Reach() ring.Reach {
	usual := s.WidestWindow()
	return func(written ring.Period) ring.Period {
		w := written.Widen(clockSlack)
		return ring.Period{Begin: w.Begin - s.Lateness(w.Begin, w.End), End: w.End + usual}
	}
}

// Lateness returns the maximum age, in milliseconds, that any tenant's samples can have had on arrival
// if they were written in the given time range.
func (s *clusterFacts) Lateness(begin, end int64) int64 {
	return max(s.WidestWindow(), s.backlogAge(begin, end))
}

// AcceptedAge returns the age, in milliseconds, up to which nodes may acknowledge the samples of every
// tenant in the given time range. For older samples outside their tenant's out-of-order window, a node
// must commit AcceptLate first.
func (s *clusterFacts) AcceptedAge(begin, end int64) int64 {
	if periods := s.cluster.GetWindows(); len(periods) > 0 {
		return max(periods[len(periods)-1].GetPastMs(), s.backlogAge(begin, end))
	}
	return s.Lateness(begin, end)
}

// backlogAge returns the highest age that AcceptLate commands allowed in a range of write times.
func (s *clusterFacts) backlogAge(begin, end int64) (late int64) {
	for _, p := range s.cluster.GetLatePeriods() {
		if p.GetBeginMs() <= end && begin <= p.GetEndMs() {
			late = max(late, p.GetLatenessMs())
		}
	}
	// A cluster recovery may have lost an AcceptLate command, so assume that late samples were accepted
	// during the period whose changes were lost.
	if s.Supports(featureLateSamples) {
		for _, l := range s.cluster.GetLostHistory() {
			if l.GetSinceMs() <= end && begin <= l.GetTimeMs() {
				late = max(late, OutageBacklog)
			}
		}
	}
	return late
}

// widenWindow updates the widest sum of out-of-order window and future window that any tenant has had.
func (e *edit) widenWindow(window int64) {
	if window > e.next.cluster.GetWidestWindowMs() {
		e.setCluster(func(c *clusterpb.Cluster) { c.WidestWindowMs = window })
	}
}

// recordWindows returns the window periods of a tenant whose settings may have changed.
func (e *edit) recordWindows(t *clusterpb.Tenant) []*clusterpb.WindowPeriod {
	own, defaults := e.next.TenantConfig(t), e.next.TenantConfig(nil)
	e.widenWindow(own.window())
	if !e.next.Supports(featureTenantWindows) || own.window() <= defaults.window() && own.FutureWindow <= defaults.FutureWindow {
		return withCurrentWindows(e, t.GetWindows(), nil)
	}
	return withCurrentWindows(e, t.GetWindows(), windowPeriodOf(e, own))
}

// recordAllWindows records the default windows. It also checks every tenant, because new defaults can
// widen the range of a tenant that overrides only one window, or stop covering the tenant's range.
func (e *edit) recordAllWindows() {
	defaults := e.next.TenantConfig(nil)
	e.widenWindow(defaults.window())
	if e.next.Supports(featureTenantWindows) {
		e.setCluster(func(c *clusterpb.Cluster) {
			c.Windows = withCurrentWindows(e, c.GetWindows(), windowPeriodOf(e, defaults))
			c.Windows[0].BeginMs = 0
		})
	}
	replaceWindows(e, e.recordWindows)
}

// windowPeriodOf returns a period that starts now. Its start is rounded down, so that tenants that are
// configured together have equal periods and the status can check them together.
func windowPeriodOf(e *edit, c TenantConfig) *clusterpb.WindowPeriod {
	return &clusterpb.WindowPeriod{PastMs: c.window(), FutureMs: c.FutureWindow, BeginMs: (e.timeMs - clockSlack) / minute * minute}
}

// withCurrentWindows returns the periods with next, which may be nil, as the current period. It does
// not modify its arguments.
func withCurrentWindows(e *edit, all []*clusterpb.WindowPeriod, next *clusterpb.WindowPeriod) []*clusterpb.WindowPeriod {
	all = slices.Clone(all)
	if last := len(all) - 1; last >= 0 && all[last].GetReplaced() == 0 {
		if all[last].GetPastMs() == next.GetPastMs() && all[last].GetFutureMs() == next.GetFutureMs() {
			return all
		}
		all[last] = copyOf(all[last])
		all[last].Replaced = e.rev
	}
	if next != nil {
		all = append(all, next)
	}
	return joinWindows(all)
}

// maxWindowPeriods is the maximum number of window periods of the cluster, and of each tenant.
const maxWindowPeriods = 16

// joinWindows merges the two oldest window periods until at most maxWindowPeriods remain.
func joinWindows(all []*clusterpb.WindowPeriod) []*clusterpb.WindowPeriod {
	for len(all) > maxWindowPeriods {
		a, b := all[0], all[1]
		both := &clusterpb.WindowPeriod{
			PastMs: max(a.GetPastMs(), b.GetPastMs()), FutureMs: max(a.GetFutureMs(), b.GetFutureMs()),
			BeginMs: min(a.GetBeginMs(), b.GetBeginMs()), Replaced: max(a.GetReplaced(), b.GetReplaced()),
		}
		if a.GetEndMs() != 0 && b.GetEndMs() != 0 {
			both.EndMs = max(a.GetEndMs(), b.GetEndMs())
		}
		all = append([]*clusterpb.WindowPeriod{both}, all[2:]...)
	}
	return all
}

// endWindowPeriods ends the periods that were replaced at or before a revision that all members have
// applied. It also clears starts in the future, which come from a clock that was ahead.
func endWindowPeriods(e *edit, applied uint64) {
	ended := func(all []*clusterpb.WindowPeriod) []*clusterpb.WindowPeriod {
		all = slices.Clone(all)
		for i, p := range all {
			switch {
			case p.GetBeginMs() > e.timeMs:
				all[i] = copyOf(p)
				all[i].BeginMs = 0
			case p.GetEndMs() == 0 && p.GetReplaced() != 0 && p.GetReplaced() <= applied:
				all[i] = copyOf(p)
				all[i].EndMs = e.timeMs + clockSlack
			}
		}
		return all
	}
	if next := ended(e.next.cluster.GetWindows()); !slices.Equal(next, e.next.cluster.GetWindows()) {
		e.setCluster(func(c *clusterpb.Cluster) { c.Windows = next })
	}
	replaceWindows(e, func(t *clusterpb.Tenant) []*clusterpb.WindowPeriod { return ended(t.GetWindows()) })
}

// replaceWindows sets each tenant's window periods to the result of f.
func replaceWindows(e *edit, f func(*clusterpb.Tenant) []*clusterpb.WindowPeriod) {
	e.replaceTenants(func(t *clusterpb.Tenant) *clusterpb.Tenant {
		periods := f(t)
		if slices.Equal(periods, t.GetWindows()) {
			return nil
		}
		next := copyOf(t)
		next.Windows = periods
		return next
	})
}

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
	if half := e.timeMs + span/2; e.next.AcceptedAge(half, half) >= late {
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
