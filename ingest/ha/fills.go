package ha

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A standby fills a gap when its samples are stored. The control state records until when that has happened in
// each group, so that the replicas need not be asked about a preferred sender's backlog of later times.
const (
	// fillReach is more than the margin around a sample, for any usable scrape interval.
	fillReach = 2 * time.Minute
	// fillLease is how far ahead a fill is recorded: a group that fills all the time needs one commit in that time.
	fillLease = 10 * time.Minute
)

// othersUntil returns a time from which on the preferred sender's samples are near no other sender's.
func othersUntil(g *clusterpb.SenderGroup) int64 {
	if g.GetPrevious() == "" {
		return g.GetFilledUntilMs()
	}
	return max(g.GetFilledUntilMs(), g.GetSinceMs()+(handover+fillReach).Milliseconds())
}

// recordFills records the fills of a write before they are stored. It waits for the commit unless
// there is no leader: then the samples are stored all the same, and the commit is repeated.
//
// If this node dies before a repeated commit succeeds, a backlog may be stored beside the fill. No sample is lost.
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

// proposeFill queues the time of a fill. It changes no choice of a preferred sender.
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
