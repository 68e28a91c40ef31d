package ha

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

const (
	// newGroupWait is how long a write waits for the first choice in its group. After that its samples are
	// stored, whoever is chosen.
	newGroupWait = 2 * time.Second
	// commitPause is the time between two commits, in which choices gather.
	commitPause = 100 * time.Millisecond
	// maxChoices bounds a command.
	maxChoices = 2000
	// maxPending bounds the choices that wait for their commit. What is left out comes again with a later write.
	maxPending = 100_000
	// standbyAge is how long the evidence of a silent standby is kept: more than a third of the
	// longest failover.
	standbyAge = 30 * time.Minute
)

// evidence counts the samples of a standby that have a verdict, and those of them that were stored because
// of the preferred sender.
type evidence struct{ all, lagging, absent int }

func (e *evidence) count(o peerpb.Outcome) {
	e.all++
	switch o {
	case peerpb.Outcome_SENDER_LAGS:
		e.lagging++
	case peerpb.Outcome_SENDER_ABSENT:
		e.absent++
	}
}

// replaces decides whether a standby takes the place of a group's preferred sender, and why.
//
// A preferred sender stays so for a while. That is long if it has replaced another one and only lacks series:
// senders that are not identical each lack the other's, and would take turns.
func (e evidence) replaces(g *clusterpb.SenderGroup, failover time.Duration, now time.Time) (clusterpb.ChoiceReason, bool) {
	reason, stay := clusterpb.ChoiceReason_CHOICE_LAG, 2*failover
	if e.absent > e.lagging {
		if reason = clusterpb.ChoiceReason_CHOICE_MISSING_SERIES; g.GetPrevious() != "" {
			stay = 20 * failover
		}
	}
	return reason, now.Sub(time.UnixMilli(g.GetSinceMs())) >= stay && 2*(e.lagging+e.absent) > e.all
}

// observation is the evidence of one standby since a time.
type observation struct {
	evidence
	standby wire.Sender
	began   time.Time
	since   int64 // of the choice that it is about
}

type groupKey struct{ tenant, group string }

// chooser proposes who is preferred.
type chooser struct {
	cfg  Config
	wake chan struct{}
	// failing means that the last commit failed. Writes do not wait for the next one then.
	failing atomic.Bool

	mu       sync.Mutex
	pending  map[groupKey]*clusterpb.SenderChoice
	standbys map[groupKey]*observation
}

func newChooser(cfg Config) *chooser {
	return &chooser{cfg: cfg, wake: make(chan struct{}, 1), pending: map[groupKey]*clusterpb.SenderChoice{}, standbys: map[groupKey]*observation{}}
}

// groupsOf returns the groups of a write's tenant. It proposes those of the write that are new, and waits for
// them. It also keeps the others from expiring.
func (c *chooser) groupsOf(ctx context.Context, r quorum.Request) sendergroup.List {
	groups, now := r.Tenant.Groups, r.View.Now(c.cfg.Now())
	var unknown []string
	for _, s := range r.Batch.Senders.List {
		g := groups.Find(s.Group)
		if g == nil {
			unknown = append(unknown, s.Group)
		}
		if g == nil || now.Sub(time.UnixMilli(g.GetSeenMs())) > sendergroup.Expiry/4 {
			c.mu.Lock()
			c.propose(r, s, nil, clusterpb.ChoiceReason_CHOICE_FIRST)
			c.mu.Unlock()
		}
	}
	if len(unknown) == 0 || c.failing.Load() || r.View.IsCutOff() {
		return groups
	}
	c.cfg.Views.Await(ctx, newGroupWait, func(v *view.View) bool {
		if t, _ := v.Tenant(r.ID); t.Incarnation == r.Tenant.Incarnation {
			groups = t.Groups
		}
		unknown = slices.DeleteFunc(unknown, func(name string) bool { return groups.Find(name) != nil })
		return len(unknown) == 0
	})
	return groups
}

// propose queues a choice: for a new group, or in the place of the sender that is preferred in replaced. The
// caller holds mu.
func (c *chooser) propose(r quorum.Request, s wire.Sender, replaced *clusterpb.SenderGroup, why clusterpb.ChoiceReason) {
	key := groupKey{r.ID, s.Group}
	if c.pending[key] != nil && replaced == nil || len(c.pending) >= maxPending {
		return
	}
	c.queue(key, &clusterpb.SenderChoice{
		Tenant: r.ID, Incarnation: r.Tenant.Incarnation, Group: s.Group, Preferred: s.Name, Previous: replaced.GetPreferred(), Reason: why,
		FilledUntilMs: c.pending[key].GetFilledUntilMs(),
	})
}

// queue makes a choice the pending one of its group. The caller holds mu.
func (c *chooser) queue(key groupKey, choice *clusterpb.SenderChoice) {
	c.pending[key] = choice
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// weigh adds the evidence of a write to that of its standbys, and decides after a third of failover: a single
// request may have the series of one target only. A group has one standby weighed at a time.
func (c *chooser) weigh(r quorum.Request, senders []sender, now time.Time) {
	failover := r.Tenant.HA.Failover
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range senders {
		if s.group == nil {
			continue
		}
		key := groupKey{r.ID, s.Group}
		o := c.standbys[key]
		if o == nil || o.since != s.group.GetSinceMs() {
			o = &observation{standby: s.Sender, began: now, since: s.group.GetSinceMs()}
			c.standbys[key] = o
		}
		if o.standby == s.Sender {
			o.all, o.lagging, o.absent = o.all+s.evidence.all, o.lagging+s.evidence.lagging, o.absent+s.evidence.absent
		}
		if now.Sub(o.began) < failover/3 {
			continue
		}
		if why, ok := o.replaces(s.group, failover, now); ok {
			c.propose(r, o.standby, s.group, why)
		}
		*o = observation{standby: s.Sender, began: now, since: o.since}
	}
}

// Sweep forgets standbys that have fallen silent. now is the cluster's time.
func (c *chooser) Sweep(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.standbys, func(_ groupKey, o *observation) bool { return now.Sub(o.began) > standbyAge })
}

// Run commits choices until ctx ends. Those that fail are dropped: writes propose them again if they are still
// right. Only the times of fills are queued again.
func (c *chooser) Run(ctx context.Context) {
	for {
		select {
		case <-c.wake:
		case <-ctx.Done():
			return
		}
		for choices := c.take(); len(choices) > 0; choices = c.take() {
			c.commit(ctx, choices)
			select {
			case <-time.After(commitPause):
			case <-ctx.Done():
				return
			}
		}
	}
}

// take removes as many pending choices as a command may have.
func (c *chooser) take() (choices []*clusterpb.SenderChoice) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, choice := range c.pending {
		if len(choices) == maxChoices {
			break
		}
		choices = append(choices, choice)
		delete(c.pending, key)
	}
	return choices
}

func (c *chooser) commit(ctx context.Context, choices []*clusterpb.SenderChoice) {
	attempt, cancel := context.WithTimeout(ctx, c.cfg.CommitTimeout)
	defer cancel()
	err := c.cfg.Commit(attempt, choices)
	if failed := c.failing.Swap(err != nil); err != nil && !failed && ctx.Err() == nil {
		c.cfg.Log.Warn("preferred senders cannot be chosen: the last choices hold, and new groups are stored from all senders", "err", err)
	}
	for _, one := range choices {
		if err != nil && one.GetFilledUntilMs() != 0 {
			c.proposeFill(one)
		}
	}
	changes := slices.DeleteFunc(choices, func(one *clusterpb.SenderChoice) bool { return one.GetPrevious() == "" })
	if err == nil && len(changes) > 0 {
		first := changes[0]
		c.cfg.Log.Info("preferred sender changed", "tenant", first.GetTenant(), "group", first.GetGroup(), "preferred", first.GetPreferred(),
			"previous", first.GetPrevious(), "reason", sendergroup.ReasonText(first.GetReason()), "other_groups", len(changes)-1)
	}
}
