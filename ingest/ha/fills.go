package ha

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A fill is the storing of a standby's samples in a gap left by the preferred sender. The control
// state records the time of each group's latest fill, so that a preferred sender's backlog after
// that time can be stored without querying the replicas.
const (
	// fillReach exceeds the coverage margin around a sample for any usable scrape interval.
	fillReach = 2 * time.Minute
	// fillLease is how far into the future a fill is recorded, so that a group with continuous
	// fills needs only one commit per fillLease.
	fillLease = 10 * time.Minute
)

// othersUntil returns the time after which no other sender's samples are stored close to the
// preferred sender's samples.
func othersUntil(g *clusterpb.SenderGroup) int64 {
	if g.GetPrevious() == "" {
		return g.GetFilledUntilMs()
	}
	return max(g.GetFilledUntilMs(), g.GetSinceMs()+(handover+fillReach).Milliseconds())
}

// recordFills records a write's fills in the control state before the samples are stored. It waits
// for the commit unless there is no leader; in that case the samples are stored anyway, and the
// commit is retried.
//
// If this node crashes before a retry succeeds, the preferred sender's backlog may be stored in
// addition to the fill. No sample is lost.
func (c *chooser) recordFills(ctx context.Context, r quorum.Request, senders []sender, now time.Time) {
	isRecorded := func(s sender, g *clusterpb.SenderGroup) bool {
		return s.filled == 0 || s.filled+fillReach.Milliseconds() <= g.GetFilledUntilMs()
	}
	var open []sender
	for _, s := range senders {
		if r.View.RecordsFills && !isRecorded(s, s.group) {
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

// proposeFill queues the time of a fill for the next commit. It does not change the preferred
// sender.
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
