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
	// newGroupWait is how long a write waits for the first preferred sender of its HA group to be
	// committed. After that its samples are stored, whichever sender is chosen.
	newGroupWait = 2 * time.Second
	// commitPause is the pause between two Raft commits of preferred senders, which lets choices be
	// batched.
	commitPause = 100 * time.Millisecond
	// maxChoices limits the number of preferred-sender choices in one Raft command.
	maxChoices = 2000
	// maxPending limits the number of preferred-sender choices waiting to be committed. A dropped
	// choice is proposed again by a later write.
	maxPending = 100_000
	// standbyAge is how long the sample counts of an inactive standby sender are kept. It exceeds
	// the longest period over which samples are counted, a third of the maximum failover timeout.
	standbyAge = 30 * time.Minute
)

// evidence holds the counts that decide whether a standby should replace the preferred sender: the
// standby's samples that were stored or dropped as duplicates, and how many were stored because the
// preferred sender was lagging or did not send the series.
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

// replaces reports whether a standby should replace the preferred sender of a group, and for which
// reason.
//
// A preferred sender keeps its role for a minimum time. That time is much longer if the sender is
// itself a replacement and its main fault is missing series rather than lag. Otherwise two senders
// that each lack some of the other's series would keep replacing each other.
func (e evidence) replaces(g *clusterpb.SenderGroup, failover time.Duration, now time.Time) (clusterpb.ChoiceReason, bool) {
	reason, stay := clusterpb.ChoiceReason_CHOICE_LAG, 2*failover
	if e.absent > e.lagging {
		reason = clusterpb.ChoiceReason_CHOICE_MISSING_SERIES
		if g.GetPrevious() != "" {
			stay = 20 * failover
		}
	}
	return reason, now.Sub(time.UnixMilli(g.GetSinceMs())) >= stay && 2*(e.lagging+e.absent) > e.all
}

// observation holds the sample counts of one standby sender during the current observation period.
type observation struct {
	evidence
	standby wire.Sender
	began   time.Time
	since   int64 // time at which the current preferred sender was chosen (SenderGroup.SinceMs)
}

type groupKey struct{ tenant, group string }

// chooser selects the preferred sender of each HA group and proposes it through Raft.
type chooser struct {
	cfg  Config
	wake chan struct{}
	// failing is set if the last Raft commit failed. Writes then do not wait for the next
	// commit.
	failing atomic.Bool

	mu       sync.Mutex
	pending  map[groupKey]*clusterpb.SenderChoice
	standbys map[groupKey]*observation
}

func newChooser(cfg Config) *chooser {
	return &chooser{cfg: cfg, wake: make(chan struct{}, 1), pending: map[groupKey]*clusterpb.SenderChoice{}, standbys: map[groupKey]*observation{}}
}

// groupsOf returns the HA groups of a write's tenant. For each group that first appears in the write,
// it proposes a preferred sender and waits for the Raft commit. It also refreshes the last-seen time
// of the write's existing groups, so that they do not expire.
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

// propose queues s as the preferred sender of its HA group, for the next Raft commit. If s replaces
// another sender, the `replaced` argument is the group's current state. It is nil if the group is new,
// or is only being kept from expiring. The caller holds mu.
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

// queue sets the preferred-sender choice that is waiting to be committed for an HA group, and wakes
// Run. The caller holds mu.
func (c *chooser) queue(key groupKey, choice *clusterpb.SenderChoice) {
	c.pending[key] = choice
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// weigh adds a write's sample counts to the totals of its standby senders, and proposes a standby
// as preferred sender if the totals justify it. It decides only after a third of the failover
// timeout, because a single request may contain the series of just one scrape target. Only one
// standby per HA group is observed at a time.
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

// Sweep drops the sample counts of inactive standby senders. The now argument is the cluster's
// time.
func (c *chooser) Sweep(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.standbys, func(_ groupKey, o *observation) bool { return now.Sub(o.began) > standbyAge })
}

// Run commits pending choices of preferred senders until ctx is done. Choices that fail to commit are
// dropped, because later writes propose them again if they still apply. The exception is an entry that
// records up to when a standby's samples were stored, which is queued again.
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

// take removes and returns up to maxChoices preferred-sender choices that are waiting to be
// committed.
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
		c.cfg.Log.Warn("cannot commit preferred HA senders; keeping the current ones, and storing all senders of new groups", "err", err)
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
