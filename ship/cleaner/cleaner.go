package cleaner

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/recheck"
)

// Schedule controls how often the blocks in the bucket are counted and the blocks of deleted
// tenants are marked for deletion. Production uses the zero values.
type Schedule struct {
	// Interval is the time between two checks for newly deleted tenants whose blocks must be
	// marked. Default 10s.
	Interval time.Duration
	// RecheckInterval is the time between two searches for new blocks of a deleted tenant after all
	// its known blocks are marked. Default 15m.
	RecheckInterval time.Duration
	// RecheckFor is how long the bucket keeps being searched for new blocks of a deleted tenant.
	// This is needed because a Thanos compaction that started before the blocks were marked uploads
	// an unmarked block. Default 48h.
	RecheckFor time.Duration
	// CountInterval is the time between two counts of all blocks in the bucket. Default 15m.
	CountInterval time.Duration
	// DeleteDelay is how long marked blocks and unfinished uploads stay in the bucket. Default 48h.
	DeleteDelay time.Duration
}

func (c Schedule) withDefaults() Schedule {
	c.Interval = cmp.Or(c.Interval, 10*time.Second)
	c.RecheckInterval = cmp.Or(c.RecheckInterval, 15*time.Minute)
	c.RecheckFor = cmp.Or(c.RecheckFor, 48*time.Hour)
	c.CountInterval = cmp.Or(c.CountInterval, 15*time.Minute)
	c.DeleteDelay = cmp.Or(c.DeleteDelay, 48*time.Hour)
	return c
}

// reportInterval is the time between two progress reports while a deleted tenant's blocks are being
// marked.
const reportInterval = 5 * time.Second

// Cluster is the part of cluster.Node that a Cleaner uses.
type Cluster interface {
	State() *state.State
	Leader() (name string, known bool)
	Health() []*clusterpb.Health
	Propose(context.Context, *clusterpb.Command) (*clusterpb.ProposeResponse, error)
}

// Config holds the settings and dependencies of a Cleaner.
type Config struct {
	Schedule
	Node    string // name of this node
	Cluster Cluster
	// Confirmed reports whether a leader has confirmed this node's control state since startup.
	Confirmed func() bool
	// DeletionTime returns the current time for deciding whether RecheckFor has elapsed, or the
	// zero time while nothing may be deleted.
	DeletionTime func() time.Time
	// Marker writes the deletion marks. It is nil if this node has no bucket.
	Marker *listing.Purger
	// Catalogue receives the result of each listing. It is required with Marker.
	Catalogue *catalogue.Cache
	// Claim decides whether this node may change the bucket. Reports returns listing.Audit.Members; without it, listings
	// are not audited. Both may be nil.
	Claim   *claim.Keeper
	Reports func(ctx context.Context, heard map[string]int64) map[string]*ship.UploadReport
	// Rechecks verifies suspect blocks. It may be nil.
	Rechecks *recheck.Checker
	// AllClusters is true if queries also read the blocks of other clusters.
	AllClusters bool
	// MayDelete reports whether this node may delete blocks now. Only RunSweeps needs it and the next two
	// fields; see listing.Sweeper.
	MayDelete  func() bool
	ScratchDir string
	Limits     layout.RewriteLimits
	Timing     timing.Timing
	Log        *slog.Logger
	Reg        prometheus.Registerer
}

// Cleaner marks the bucket blocks of deleted tenants for deletion, one tenant at a time. The control
// state lists the pending purges and every step is idempotent, so another node can continue after a
// crash or an election. Between purges it lists the bucket for the catalogue.
type Cleaner struct {
	cfg Config

	// checkedAt holds, for each deleted tenant whose blocks are already marked for deletion, when
	// the bucket was last searched for new blocks.
	checkedAt map[string]time.Time
	// retryAt delays a failed purge, so that it does not list a large bucket continuously.
	retryAt time.Time
	// listedAt is when the bucket was last listed for a block count. counted is true once that
	// count is complete.
	listedAt time.Time
	counted  bool
	// revision is the control state's revision at that listing.
	revision uint64
	// causes holds the other reasons for a listing as they were at that time.
	causes causes
	late   lateReports
	// requests carries the calls of Relist.
	requests chan listRequest
	listErr  atomic.Pointer[error] // see ListError

	retention     retentionPass
	retentionErrs atomic.Pointer[[]error] // of the last pass
	metrics       retentionMetrics
	sweep         *sweep
}

// New returns a Cleaner, which does nothing until Run is called.
func New(cfg Config) *Cleaner {
	cfg.Schedule = cfg.withDefaults()
	return &Cleaner{
		cfg: cfg, checkedAt: map[string]time.Time{}, requests: make(chan listRequest),
		metrics: newRetentionMetrics(cfg.Reg), sweep: newSweep(cfg),
	}
}

// Run checks for pending purges until ctx is canceled.
func (p *Cleaner) Run(ctx context.Context) error {
	logged := ""
	for wait := time.Duration(0); ; {
		// Start early, because old queries warn until the bucket is listed.
		wait = min(max(2*wait, firstWait), p.cfg.Interval)
		if p.cfg.Marker != nil && !p.cfg.Confirmed() {
			wait = firstWait
		}
		select {
		case <-ctx.Done():
			return nil
		case r := <-p.requests:
			r.result <- p.relist(ctx, r.tenant)
		case <-time.After(p.cfg.Timing.Interval(wait)):
		}
		err := p.runDue(ctx, time.Now())
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the node is stopping
		}
		problem := ""
		if err != nil {
			problem = err.Error()
		}
		if problem != logged && problem != "" {
			p.cfg.Log.Warn("failed to mark all bucket blocks of deleted tenants, retrying", "err", problem)
		}
		logged = problem
	}
}

// runDue marks the blocks of deleted tenants and counts the blocks in the bucket when these tasks
// are due. Only the member chosen by BucketWorker does so.
func (p *Cleaner) runDue(ctx context.Context, now time.Time) error {
	if !p.cfg.Confirmed() {
		return nil
	}
	st := p.cfg.Cluster.State()
	due := p.due(st, now)
	leader, _ := p.cfg.Cluster.Leader()
	worker, none := BucketWorker(p.cfg.Cluster.Health(), leader)
	switch {
	case none && leader == p.cfg.Node:
		return p.endAll(ctx, due)
	case p.cfg.Marker == nil:
		return nil
	case worker != p.cfg.Node, p.cfg.Claim.Refusal(claim.Destroy) != nil:
		p.resetRetention()
		if p.Lists() {
			p.count(ctx, now)
		} else {
			p.cfg.Marker.Inventory.Clear() // another member counts the bucket's blocks, so drop this node's counts
			p.listedAt, p.counted = time.Time{}, false
			p.listErr.Store(nil)
		}
		return nil
	}
	err := p.purgeAll(ctx, due, now)
	p.count(ctx, now)
	p.applyRetention(ctx, now)
	return err
}

func (p *Cleaner) purgeAll(ctx context.Context, due []*clusterpb.Purge, now time.Time) error {
	if len(due) == 0 || now.Before(p.retryAt) {
		return nil
	}
	began := time.Now()
	// List the bucket now, after these tenants were deleted, so that the listing includes all their
	// blocks.
	if err := p.list(ctx, now, ""); err != nil {
		return errors.Join(err, p.reportProblem(ctx, due[0], err.Error()))
	}
	listing := time.Since(began).Truncate(time.Second)
	var failed error
	for _, job := range due {
		err := p.purge(ctx, job, now)
		if err == nil {
			continue
		}
		p.retryAt = now.Add(min(20*listing, p.cfg.RecheckInterval))
		failed = errors.Join(failed, err, p.reportProblem(ctx, job, err.Error()))
		if errors.Is(err, bucket.ErrTimeout) {
			break
		}
	}
	return failed
}

// due returns the purges of deleted tenants to run now. Tenants whose blocks are not marked for
// deletion yet come first, because a tenant re-created under the same name cannot upload until they
// are.
func (p *Cleaner) due(st *state.State, now time.Time) []*clusterpb.Purge {
	var due []*clusterpb.Purge
	pending := map[string]time.Time{}
	st.WalkPurges(func(job *clusterpb.Purge) bool {
		last, ok := p.checkedAt[job.GetTenant()]
		if ok {
			pending[job.GetTenant()] = last
		}
		if job.GetMarkedMs() == 0 || now.Sub(last) >= p.cfg.RecheckInterval {
			due = append(due, job)
		}
		return true
	})
	p.checkedAt = pending
	slices.SortStableFunc(due, func(a, b *clusterpb.Purge) int {
		return cmp.Compare(min(a.GetMarkedMs(), 1), min(b.GetMarkedMs(), 1))
	})
	return due
}

// purge marks the bucket blocks of one deleted tenant for deletion and records the result in the
// control state.
func (p *Cleaner) purge(ctx context.Context, job *clusterpb.Purge, now time.Time) error {
	reported := now
	got, err := p.cfg.Marker.Mark(ctx, listing.Purge{
		Tenant: job.GetTenant(), Through: job.GetThrough(), Replicas: job.GetReplicas(), Since: time.UnixMilli(job.GetSinceMs()),
		Again: job.GetMarkedMs() != 0,
	}, func(progress listing.Purged) {
		if time.Since(reported) >= reportInterval {
			reported = time.Now()
			_ = p.report(ctx, job, reportOf(job, progress)) // the next report supersedes a lost progress report
		}
	})
	if err != nil {
		return err
	}
	if got.New > 0 {
		p.listedAt = time.Time{} // the catalogue must show the marks
	}
	r := reportOf(job, got)
	r.Done = true
	p.checkedAt[job.GetTenant()] = now
	sinceMarked := p.cfg.DeletionTime().Sub(time.UnixMilli(job.GetMarkedMs()))
	switch {
	case job.GetMarkedMs() == 0:
		p.cfg.Log.Info("marked blocks of deleted tenant for deletion", "tenant", job.GetTenant(), "incarnation", job.GetThrough(), "blocks", got.Marked, "left_alone", len(got.Others))
	case got.New == 0 && sinceMarked >= p.cfg.RecheckFor:
		// Delete the objects in the bucket that record which blocks the tenant uploaded. If the
		// bucket does not allow deletion, retry for another RecheckFor period and then leave them.
		if err := p.cfg.Marker.Uploads.Forget(ctx, job.GetTenant(), job.GetThrough()); err != nil && sinceMarked < 2*p.cfg.RecheckFor {
			return err
		}
		r.Over = true
	case got.New == 0:
		return nil // no new blocks were found, so there is nothing to report
	}
	return p.report(ctx, job, r)
}

// endAll ends the purges of deleted tenants without marking any blocks. It is used when no member
// has a bucket.
func (p *Cleaner) endAll(ctx context.Context, due []*clusterpb.Purge) error {
	for _, job := range due {
		if err := p.report(ctx, job, &clusterpb.ReportPurge{Over: true}); err != nil {
			return err
		}
	}
	return nil
}

// reportProblem records in the control state why a purge is failing, unless a problem is already
// recorded.
func (p *Cleaner) reportProblem(ctx context.Context, job *clusterpb.Purge, problem string) error {
	if job.GetProblem() != "" || ctx.Err() != nil {
		return nil //nolint:nilerr // a problem is already recorded, or this node is stopping
	}
	return p.report(ctx, job, &clusterpb.ReportPurge{Marked: job.GetMarked(), Others: job.GetOthers(), Problem: problem})
}

func (p *Cleaner) report(ctx context.Context, job *clusterpb.Purge, r *clusterpb.ReportPurge) error {
	r.Tenant, r.Through = job.GetTenant(), job.GetThrough()
	resp, err := p.cfg.Cluster.Propose(ctx, &clusterpb.Command{
		Actor: "node", Source: p.cfg.Node, Change: &clusterpb.Command_ReportPurge{ReportPurge: r},
	})
	if err == nil && resp.GetRefusal().GetKind() != clusterpb.Refusal_CONFLICT_VERSION && resp.GetRefusal() != nil {
		err = errors.New(resp.GetRefusal().GetMessage())
	}
	return err // a version conflict means that the tenant was deleted again, which starts a new purge
}

// maxOtherGroups is the maximum number of replica label values in a purge report. For each value, the
// report counts the blocks that were not marked for deletion. The values with the most blocks are
// kept.
const maxOtherGroups = 20

func reportOf(job *clusterpb.Purge, got listing.Purged) *clusterpb.ReportPurge {
	r := &clusterpb.ReportPurge{Tenant: job.GetTenant(), Through: job.GetThrough(), Marked: uint64(got.Marked)}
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

// BucketWorker chooses the member that marks deleted tenants' blocks and counts the bucket's blocks
// for the whole cluster: the leader if it has a bucket, otherwise the first live member by name
// that has a bucket. Two members may briefly both do this work, which is harmless. The `none`
// result is true if all members are live and no member has a bucket. An impaired member is chosen
// only if no working member has a bucket.
func BucketWorker(healths []*clusterpb.Health, leader string) (worker string, none bool) {
	none = len(healths) > 0
	anyWorks := slices.ContainsFunc(healths, func(h *clusterpb.Health) bool { return health.Works(h) && h.GetReport().GetHasBucket() })
	for _, h := range healths {
		r := h.GetReport()
		live := health.HeardWithin(h, health.ContactTimeout(h))
		none = none && live && !r.GetHasBucket()
		switch {
		case !live || !r.GetHasBucket():
		case anyWorks && !health.Works(h):
		case r.GetNode() == leader:
			return leader, false
		case worker == "" || r.GetNode() < worker:
			worker = r.GetNode()
		}
	}
	return worker, none
}
