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

// PurgeConfig controls how often the blocks in the bucket are counted and the blocks of deleted
// tenants are marked for deletion. Production uses the zero values.
type PurgeConfig struct {
	// Interval is the time between two checks for new purges. Default 10s.
	Interval time.Duration
	// RecheckInterval is the time between two searches for new blocks of a deleted tenant after all
	// its known blocks are marked. Default 15m.
	RecheckInterval time.Duration
	// RecheckFor is how long the searches for new blocks continue. They are needed because a Thanos
	// compaction that started before the purge uploads an unmarked block. Default 48h.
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

// purger marks the bucket blocks of deleted tenants for deletion, one tenant at a time. The control
// state lists the pending purges and every step is idempotent, so another node can continue after a
// crash or an election. Between purges it counts all blocks in the bucket.
type purger struct {
	cfg    PurgeConfig
	node   *Node
	marker *ship.Purger // nil without a bucket
	log    *slog.Logger

	// checkedAt holds, for each tenant whose blocks are marked, when the bucket was last searched
	// for new blocks.
	checkedAt map[string]time.Time
	// listedAt is when the bucket was last listed for a block count. counted is true once that
	// count is complete.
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

// Run checks for pending purges until ctx is canceled.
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
			p.log.Warn("failed to mark all bucket blocks of deleted tenants, retrying", "err", why)
		}
		logged = why
	}
}

// runDue runs the purges that are due and counts the blocks, if this node is the bucket worker.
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
		p.node.inventory.Clear() // only the bucket worker counts blocks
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
	// These tenants were deleted before this listing, so it includes all their blocks.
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

// countTurn is how long block counting may run before purges are checked again.
const countTurn = time.Minute

// count counts the blocks of all tenants if a count is due. After a timeout or an error, the next
// call resumes the count. Errors are dropped because the cluster status already reports bucket
// failures.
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

// due returns the purges to run now. Purges whose blocks are not marked yet come first, because the
// uploads of a re-created tenant wait for them.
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
			_ = p.report(ctx, of, reportOf(of, so)) // the next report supersedes a lost progress report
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
		p.log.Info("marked blocks of deleted tenant for deletion", "tenant", of.GetTenant(), "incarnation", of.GetThrough(), "blocks", got.Marked, "left_alone", len(got.Others))
	case got.New == 0 && sinceMarked >= p.cfg.RecheckFor:
		// If the bucket does not allow deletion, give up after another RecheckFor and leave the
		// upload records.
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

// reportProblem records in the control state why a purge is failing, unless a problem is already
// recorded.
func (p *purger) reportProblem(ctx context.Context, of *clusterpb.Purge, why string) error {
	if of.GetProblem() != "" || ctx.Err() != nil {
		return nil //nolint:nilerr // a problem is already recorded, or this node is stopping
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
	return err // a version conflict means that the tenant was deleted again, which starts a new purge
}

// maxOtherGroups is the maximum number of replica labels for which a report lists unmarked blocks.
// The labels with the most blocks are kept.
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

// BucketWorker chooses the member that purges and counts the bucket for the whole cluster: the
// leader if it has a bucket, otherwise the first live member by name that has a bucket. Two members
// may briefly both act as the worker, which is harmless. none is true if all members are live and
// no member has a bucket.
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
