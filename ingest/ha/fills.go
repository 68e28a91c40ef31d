package ha

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A fill means storing a standby's samples for a time range in which the preferred sender's samples
// are missing. The Raft state records the time of each HA group's latest fill, so that a preferred
// sender's backlog after that time can be stored without checking the replicas for duplicates.
const (
	// fillReach is an upper bound, for any usable scrape interval, on how far from a stored sample
	// another sender's sample can be and still count as its duplicate.
	fillReach = 2 * time.Minute
	// The Raft state records up to when a standby's samples may have been stored. fillLease is how far
	// ahead that time is set, so that storing a standby's samples continuously needs only one Raft commit
	// per fillLease.
	fillLease = 10 * time.Minute
)

// othersUntil returns the time after which the preferred sender's samples cannot be duplicates of
// samples that were stored from another sender of its HA group.
func othersUntil(g *clusterpb.SenderGroup) int64 {
	if g.GetPrevious() == "" {
		return g.GetFilledUntilMs()
	}
	return max(g.GetFilledUntilMs(), g.GetSinceMs()+(handover+fillReach).Milliseconds())
}

// recordFills records in the Raft state that a write is about to store samples from standby
// senders. It waits for the commit unless there is no leader; in that case the samples are stored
// anyway, and the commit is retried.
//
// If this node crashes before a retry succeeds, the preferred sender's backlog may be stored in
// addition to the standby's samples. No sample is lost.
func (c *chooser) recordFills(ctx context.Context, r quorum.Request, senders []sender, now time.Time) {
	isRecorded := func(s sender, g *clusterpb.SenderGroup) bool {
		return s.filled == 0 || s.filled+fillReach.Milliseconds() <= g.GetFilledUntilMs()
	}
	var open []sender
	for _, s := range senders {
		if !isRecorded(s, s.group) {
			open = append(open, s)
			c.proposeFill(&clusterpb.SenderChoice{
				Tenant: r.ID, Incarnation: r.Tenant.Incarnation, Group: s.Group, Preferred: s.Name,
				FilledUntilMs: max(s.filled, now.UnixMilli()) + fillLease.Milliseconds(),
			})
		}
	}
	if len(open) == 0 || c.failing.Load() || r.View.IsCutOff() {
		return
	}
	c.cfg.Views.Await(ctx, newGroupWait, func(v *view.View) bool {
		t, _ := v.Tenant(r.ID)
		return !slices.ContainsFunc(open, func(s sender) bool { return !isRecorded(s, t.Groups.Find(s.Group)) })
	})
}

// proposeFill queues, for the next Raft commit, the time up to which a standby's samples may have
// been stored. It does not change the preferred sender.
func (c *chooser) proposeFill(fill *clusterpb.SenderChoice) {
	c.mu.Lock()
	defer c.mu.Unlock()
	key := groupKey{fill.GetTenant(), fill.GetGroup()}
	if queued := c.pending[key]; queued != nil {
		queued.FilledUntilMs = max(queued.GetFilledUntilMs(), fill.GetFilledUntilMs())
	} else if len(c.pending) < maxPending {
		c.queue(key, &clusterpb.SenderChoice{
			Tenant: key.tenant, Incarnation: fill.GetIncarnation(), Group: key.group, Preferred: fill.GetPreferred(), FilledUntilMs: fill.GetFilledUntilMs(),
		})
	}
}
