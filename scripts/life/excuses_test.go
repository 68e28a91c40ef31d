package life

import (
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// These bounds repeat the manual instead of using the ruler's constants. Stretched timing prolongs the first two.
const (
	// ruleFailover is the time within which groups continue after a failure that their tenant tolerates.
	ruleFailover = 45 * time.Second
	// ruleSlack is how late an evaluation may be without a failure, for example while its group moves.
	ruleSlack = 15 * time.Second
	// maxCatchUp is the age up to which missed evaluations are run.
	maxCatchUp = time.Hour
	// maxBacklogWait is how long groups wait for the senders after an outage.
	maxBacklogWait = 5 * time.Minute
	// maxExtension is how long a running node resends alerts that it cannot evaluate.
	maxExtension = 15 * time.Minute
	queryOffset  = 30 * time.Second
	lookback     = 5 * time.Minute
)

// openEnd is the end of a period that has not ended yet.
var openEnd = testkit.Epoch.AddDate(100, 0, 0)

type period struct{ from, to time.Time }

func (p period) length() time.Duration { return p.to.Sub(p.from) }

func (p period) overlaps(q period) bool { return !p.from.After(q.to) && !q.from.After(p.to) }

func (p period) String() string {
	if p.to.Equal(openEnd) {
		return "since " + age(p.from)
	}
	return age(p.from) + " to " + age(p.to)
}

// periods holds disjoint periods, oldest first.
type periods []period

// at returns the period that includes a time, or an empty period at that time.
func (all periods) at(t time.Time) period {
	for _, p := range all {
		if !t.Before(p.from) && t.Before(p.to) {
			return p
		}
	}
	return period{t, t}
}

// endAt sets the end of the last period if that reaches beyond from, and otherwise adds a period.
func (all *periods) endAt(from, to time.Time) {
	last := len(*all) - 1
	if last >= 0 && (*all)[last].to.After(from) {
		(*all)[last].to = to
	} else {
		*all = append(*all, period{from, to})
	}
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// excuses records when the simulation's own actions have suspended a promise about one tenant's rules. The ruler
// does not contribute to it.
type excuses struct {
	interval, failover, slack time.Duration

	mu sync.Mutex
	// delays holds the periods in which evaluations may be late: failovers and outages.
	delays periods
	// outages holds the periods with faults that the tenant need not tolerate, including the time to resume.
	outages periods
	// resumeBy is the latest end of the last outage, and failedAt the start of the last fault that was tolerated.
	resumeBy, failedAt time.Time
	// losses holds the periods in which results and checkpoints may have been destroyed or unreadable. The first is
	// the group's creation.
	losses []period
}

// delay allows a failover from now on. An outage lasts until the next call without an outage.
func (e *excuses) delay(faulty, outage bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	switch {
	case outage:
		e.resumeBy = openEnd
	case e.resumeBy.Equal(openEnd):
		e.resumeBy = now.Add(e.failover + maxBacklogWait)
	case faulty:
		e.failedAt = now
	}
	from := now
	if outage && now.Sub(e.failedAt) < e.failover { // The outage may interrupt a failover.
		from = e.failedAt
	}
	if outage || e.outages.at(now).length() > 0 {
		e.outages.endAt(from, e.resumeBy)
	}
	e.delays.endAt(now, latest(now.Add(e.failover), e.resumeBy))
}

// endOutages records that the cluster has recovered, so that groups need no failover to resume.
func (c *cluster) endOutages() {
	clear(c.unrepaired)
	now := time.Now()
	for _, w := range c.watches {
		w.mu.Lock()
		if end := now.Add(w.slack + maxBacklogWait); w.outages.at(now).to.After(end) && !w.resumeBy.Equal(openEnd) {
			w.outages.endAt(now, end)
		}
		w.mu.Unlock()
	}
}

// mayLack reports whether the results of an evaluation may be missing for good at the time of a read. Its alerts may
// then start again too. Like the next two methods, it needs mu.
func (e *excuses) mayLack(due, read time.Time) bool {
	if e.outages.at(due.Add(e.slack)).to.Sub(due) > maxCatchUp {
		return true
	}
	outage := e.outages.at(due)
	if outage.length() > minDropAge { // The last checkpoint may have expired or been dropped.
		return true
	}
	stalled := max(due.Sub(outage.from), min(due.Sub(e.delays.at(due).from), e.failover))
	sinceCheckpoint := period{due.Add(-max(stalled, e.slack) - e.interval - queryOffset), read}
	return slices.ContainsFunc(e.losses, sinceCheckpoint.overlaps)
}

// mayResolve reports whether a firing alert may end at the given time. A failover is never a reason.
func (e *excuses) mayResolve(at time.Time) bool {
	validity := 4 * max(e.interval, time.Minute)
	if at.Sub(e.outages.at(at).from) >= validity-time.Minute-e.interval-e.slack {
		return true
	}
	sinceRenewal := period{at.Add(-validity - maxExtension - queryOffset), at}
	return slices.ContainsFunc(e.losses[1:], sinceRenewal.overlaps)
}

// isDisturbed reports whether a delay or a loss is too recent for a group that starts anew to have a firing alert.
func (e *excuses) isDisturbed(now time.Time) bool {
	recent := period{now.Add(-(holdIntervals+1)*e.interval - e.slack - queryOffset), now}
	return slices.ContainsFunc(e.delays, recent.overlaps) || slices.ContainsFunc(e.losses, recent.overlaps)
}

// loseResults records that the results of the tenant's rules may be lost in a period. The returned function moves the
// period's end to the time of its call.
func (t *tenant) loseResults(from, to time.Time) (end func()) {
	w := t.rules
	if w == nil {
		return func() {}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	index := len(w.losses)
	w.losses = append(w.losses, period{from, to})
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.losses[index].to = time.Now()
	}
}

// expectLoss records that damage may destroy results and fail rules, until the returned function is called.
func (c *cluster) expectLoss(d damage) (accepted func()) {
	var ends []func()
	for _, t := range c.tenants {
		if d.recovered || !t.hasThreeReplicas() {
			ends = append(ends, t.loseResults(time.Now(), openEnd))
		}
	}
	return func() {
		for _, end := range ends {
			end()
		}
	}
}

// A fault is a set of reasons why a node may not serve its replicas.
type fault uint8

const (
	faultDown fault = 1 << iota
	faultCutOff
	faultDrained
	faultPaused
	faultFull // the disk or the memory
)

// setFault records the start or the end of a fault.
func (c *cluster) setFault(f fault, active bool, nodes ...*node) {
	c.locked(func() {
		for _, n := range nodes {
			n.faults &^= f
			if active {
				n.faults |= f
				c.unrepaired[n.cfg.Name] = true
			}
		}
	})
	c.delayRules(c.tenants...)
}

func (n *node) hasFault() bool { return n.faults != 0 }

// delayRules allows the tenants' groups a failover, or an outage if a tenant need not tolerate the current faults.
// Three replicas tolerate the faults of one node between two recoveries.
func (c *cluster) delayRules(tenants ...*tenant) {
	faulty := slices.ContainsFunc(c.nodes, (*node).hasFault)
	for _, t := range tenants {
		if t.rules != nil {
			t.rules.delay(faulty, !t.isLive() || faulty && (len(c.unrepaired) > 1 || !t.hasThreeReplicas()))
		}
	}
}
