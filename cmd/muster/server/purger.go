package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
)

// PurgeConfig says when the blocks in the bucket are counted, and those of deleted tenants
// marked. Zero values are for production.
type PurgeConfig struct {
	// Interval is the time between two checks for new purges. Default 10s.
	Interval time.Duration
	// RecheckInterval is the time between two searches for further blocks after all known
	// ones are marked. Default 15m.
	RecheckInterval time.Duration
	// RecheckFor is how long these searches go on: a compaction that had begun before
	// uploads a block without a mark. Default 48h.
	RecheckFor time.Duration
	// CountInterval is the time between two counts of all blocks. Default 15m.
	CountInterval time.Duration
}

func (c PurgeConfig) withDefaults() PurgeConfig {
	c.Interval = cmp.Or(c.Interval, 10*time.Second)
	c.RecheckInterval = cmp.Or(c.RecheckInterval, 15*time.Minute)
	c.RecheckFor = cmp.Or(c.RecheckFor, 48*time.Hour)
	c.CountInterval = cmp.Or(c.CountInterval, 15*time.Minute)
	return c
}

// purgeReportInterval is the time between two progress reports of a purge.
const purgeReportInterval = 5 * time.Second

// purger marks the blocks of deleted tenants for deletion, one tenant after the other. The
// control state lists what is to be done, and each step can be repeated, so that another
// node can continue after a crash or an election. Between that it counts all blocks.
type purger struct {
	cfg    PurgeConfig
	node   *Node
	marker *ship.Purger // nil without a bucket, as is the node's inventory
	log    *slog.Logger

	// checkedAt says for each tenant whose blocks are marked when the bucket was last
	// searched for more.
	checkedAt map[string]time.Time
	// listedAt is when the blocks were last listed to count them, and counted says whether that
	// count is finished.
	listedAt time.Time
	counted  bool
}

func (n *Node) newPurger() *purger {
	p := &purger{cfg: n.cfg.Purge.withDefaults(), node: n, log: n.component("ship"), checkedAt: map[string]time.Time{}}
	if n.bucket != nil {
		p.marker = &ship.Purger{Bucket: n.bucket, Uploads: n.uploads, Inventory: n.inventory, Now: n.now}
	}
	return p
}

// Run checks for purges until ctx ends.
func (p *purger) Run(ctx context.Context) error {
	tick := time.NewTicker(p.node.cfg.Timing.Interval(p.cfg.Interval))
	defer tick.Stop()
	logged := ""
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		err := p.runDue(ctx, time.Now())
		if ctx.Err() != nil {
			return nil
		}
		why := ""
		if err != nil {
			why = err.Error()
		}
		if why != logged && why != "" {
			p.log.Warn("not all blocks of deleted tenants are marked in the bucket yet; the node tries again", "err", why)
		}
		logged = why
	}
}

// runDue works on the purges that are due and counts the blocks, if this node is the one to do
// that.
func (p *purger) runDue(ctx context.Context, now time.Time) error {
	if !p.node.StateConfirmed.Load() {
		return nil
	}
	st := p.node.Cluster.State()
	due := p.due(st, now)
	leader, _ := p.node.Cluster.Leader()
	worker, none := BucketWorker(p.node.Cluster.Health(), leader)
	switch {
	case none && leader == p.node.cfg.Name:
		return p.endAll(ctx, due)
	case p.marker == nil:
		return nil
	case worker != p.node.cfg.Name:
		p.node.inventory.Clear() // the worker counts
		p.listedAt, p.counted = time.Time{}, false
		return nil
	}
	p.node.inventory.TenantLabel, p.marker.ReplicaLabel = st.Settings().GetTenantLabel(), st.Settings().GetReplicaLabel()
	err := p.purgeAll(ctx, due, now)
	p.count(ctx, now)
	return err
}

func (p *purger) purgeAll(ctx context.Context, due []*clusterpb.Purge, now time.Time) error {
	if len(due) == 0 {
		return nil
	}
	// The list is complete for these tenants: they were deleted before it is made.
	if err := p.node.inventory.List(ctx); err != nil {
		return errors.Join(err, p.reportProblem(ctx, due[0], err.Error()))
	}
	for _, of := range due {
		if err := p.purge(ctx, of, now); err != nil {
			return errors.Join(err, p.reportProblem(ctx, of, err.Error()))
		}
	}
	return nil
}

// countTurn is how long blocks are counted before purges get their turn again.
const countTurn = time.Minute

// count counts the blocks of all tenants if that is due. The next call goes on where this one ends,
// also after an error; the status says what is wrong with the bucket.
func (p *purger) count(ctx context.Context, now time.Time) {
	if now.Sub(p.listedAt) >= p.cfg.CountInterval {
		if p.node.inventory.List(ctx) != nil {
			return
		}
		p.listedAt, p.counted = now, false
	}
	if p.counted {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, countTurn)
	defer cancel()
	p.counted = p.node.inventory.Count(ctx) == nil
}

// due lists the purges to work on, starting with those that newer tenants of the same name
// wait for.
func (p *purger) due(st *state.State, now time.Time) []*clusterpb.Purge {
	var due []*clusterpb.Purge
	looked := map[string]time.Time{}
	st.WalkPurges(func(of *clusterpb.Purge) bool {
		last, ok := p.checkedAt[of.GetTenant()]
		if ok {
			looked[of.GetTenant()] = last
		}
		if of.GetMarkedMs() == 0 || now.Sub(last) >= p.cfg.RecheckInterval {
			due = append(due, of)
		}
		return true
	})
	p.checkedAt = looked
	slices.SortStableFunc(due, func(a, b *clusterpb.Purge) int {
		return cmp.Compare(min(a.GetMarkedMs(), 1), min(b.GetMarkedMs(), 1))
	})
	return due
}

// purge marks the blocks of one tenant and reports the result to the cluster.
func (p *purger) purge(ctx context.Context, of *clusterpb.Purge, now time.Time) error {
	reported := now
	got, err := p.marker.Mark(ctx, ship.Purge{
		Tenant: of.GetTenant(), Through: of.GetThrough(), Replicas: of.GetReplicas(), Since: time.UnixMilli(of.GetSinceMs()),
		Again: of.GetMarkedMs() != 0,
	}, func(so ship.Purged) {
		if time.Since(reported) >= purgeReportInterval {
			reported = time.Now()
			_ = p.report(ctx, of, reportOf(of, so)) // the next report includes this one
		}
	})
	if err != nil {
		return err
	}
	r := reportOf(of, got)
	r.Done = true
	p.checkedAt[of.GetTenant()] = now
	sinceMarked := p.node.deletionTime().Sub(time.UnixMilli(of.GetMarkedMs()))
	switch {
	case of.GetMarkedMs() == 0:
		p.log.Info("blocks of a deleted tenant are marked for deletion", "tenant", of.GetTenant(), "incarnation", of.GetThrough(), "blocks", got.Marked, "left_alone", len(got.Others))
	case got.New == 0 && sinceMarked >= p.cfg.RecheckFor:
		// In a bucket that allows no deletion the records stay.
		if err := p.node.uploads.Forget(ctx, of.GetTenant(), of.GetThrough()); err != nil && sinceMarked < 2*p.cfg.RecheckFor {
			return err
		}
		r.Over = true
	case got.New == 0:
		return nil // nothing new to report
	}
	return p.report(ctx, of, r)
}

// endAll ends purges when no member has a bucket.
func (p *purger) endAll(ctx context.Context, due []*clusterpb.Purge) error {
	for _, of := range due {
		if err := p.report(ctx, of, &clusterpb.ReportPurge{Over: true}); err != nil {
			return err
		}
	}
	return nil
}

// reportProblem reports once why a purge does not progress.
func (p *purger) reportProblem(ctx context.Context, of *clusterpb.Purge, why string) error {
	if of.GetProblem() != "" || ctx.Err() != nil {
		return nil //nolint:nilerr // it was reported before, or this node stops
	}
	return p.report(ctx, of, &clusterpb.ReportPurge{Marked: of.GetMarked(), Others: of.GetOthers(), Problem: why})
}

func (p *purger) report(ctx context.Context, of *clusterpb.Purge, r *clusterpb.ReportPurge) error {
	r.Tenant, r.Through = of.GetTenant(), of.GetThrough()
	answer, err := p.node.Cluster.Propose(ctx, &clusterpb.Command{
		Actor: "node", Source: p.node.cfg.Name, Change: &clusterpb.Command_ReportPurge{ReportPurge: r},
	})
	if err == nil && answer.GetRefusal().GetKind() != clusterpb.Refusal_CONFLICT_VERSION && answer.GetRefusal() != nil {
		err = errors.New(answer.GetRefusal().GetMessage())
	}
	return err // a conflict means that the tenant was deleted again, which is another purge
}

// maxOtherGroups bounds the replicas whose other blocks are reported, the largest first.
const maxOtherGroups = 20

func reportOf(of *clusterpb.Purge, got ship.Purged) *clusterpb.ReportPurge {
	r := &clusterpb.ReportPurge{Tenant: of.GetTenant(), Through: of.GetThrough(), Marked: uint64(got.Marked)}
	for replica, n := range got.Others {
		if len(replica) <= 256 {
			r.Others = append(r.Others, &clusterpb.OtherBlocks{Replica: replica, Blocks: uint64(n)})
		}
	}
	slices.SortFunc(r.Others, func(a, b *clusterpb.OtherBlocks) int {
		return cmp.Or(cmp.Compare(b.GetBlocks(), a.GetBlocks()), cmp.Compare(a.GetReplica(), b.GetReplica()))
	})
	r.Others = r.Others[:min(len(r.Others), maxOtherGroups)]
	return r
}

// BucketWorker chooses the member that works in the bucket for all: the leader if it has
// one, otherwise the first live member by name that has. For a moment two members may
// both work there, which is harmless. none: all members are live and have no bucket.
func BucketWorker(healths []*clusterpb.Health, leader string) (worker string, none bool) {
	none = len(healths) > 0
	for _, h := range healths {
		r := h.GetReport()
		live := health.HeardWithin(h, health.ContactTimeout(h))
		none = none && live && !r.GetHasBucket()
		switch {
		case !live || !r.GetHasBucket():
		case r.GetNode() == leader:
			return leader, false
		case worker == "" || r.GetNode() < worker:
			worker = r.GetNode()
		}
	}
	return worker, none
}
