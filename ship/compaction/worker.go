package compaction

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/recheck"
	"github.com/muster-metrics/muster/ship/rewrite"
)

const (
	// roundInterval is the time between two rounds while there is no work. An idle round sends no request.
	roundInterval = 30 * time.Second
	// probeInterval is the time between two test deletions, and probeRetry that time after a failure.
	probeInterval, probeRetry = time.Hour, time.Minute
)

// Cluster is the part of cluster.Node that a Worker uses.
type Cluster interface {
	State() *state.State
	Health() []*clusterpb.Health
	Propose(context.Context, *clusterpb.Command) (*clusterpb.ProposeResponse, error)
}

// Config holds the dependencies of a Worker. Only Claim, Rechecks, Timing and Reg are optional.
type Config struct {
	// Node and Store are this node's name and the ID of its store.
	Node, Store string
	// Dir is a scratch directory, which the Worker deletes.
	Dir       string
	Cluster   Cluster
	Bucket    *ship.MonitoredBucket
	Catalogue *catalogue.Cache
	Claim     *claim.Keeper
	Rechecks  *recheck.Checker
	// ConfirmUpload checks with the leader that a tenant may upload.
	ConfirmUpload func(context.Context, layout.Source) error
	Limits        layout.RewriteLimits
	// Replayed reports whether the node has opened its TSDBs.
	Replayed func() bool
	Now      func() time.Time
	// DeletionTime returns the zero time while nothing may be deleted.
	DeletionTime func() time.Time
	Timing       timing.Timing
	Log          *slog.Logger
	Reg          prometheus.Registerer
}

// Status describes a Worker at the start of its last round.
type Status struct {
	Ready bool
	// Denied is the error of the last test deletion.
	Denied error
	// DueMs is the time at which the oldest pending job became due, in Unix milliseconds.
	PendingJobs, DueMs int64
	Failures           []error
	// Unerased has the tenant of each block that needs `muster bucket erase`.
	Unerased []string
	// UnerasedBlock describes the first of these blocks.
	UnerasedBlock string
}

// Worker compacts and erases the blocks of the tenants that are assigned to this node.
type Worker struct {
	cfg       Config
	compactor rewrite.Compactor
	eraser    rewrite.Eraser
	tenants   map[string]*tenant

	denied  error
	probeAt time.Time
	// repairs and badMetas are recheck.Checker.Repairs and the number of unreadable meta.json files at the last plan.
	repairs  int64
	badMetas int

	status           atomic.Pointer[Status]
	merged, failures prometheus.Counter
}

// tenant is the progress of an assigned tenant.
type tenant struct {
	id   string
	next *Job // the job of this round, if any
	// finished holds the jobs whose result the catalogue does not show yet.
	finished []finishedJob
	failed   map[Key]failure
	erasure  *erasure // nil unless a final deletion is not erased
}

// New returns a Worker, which does nothing until Run is called.
func New(cfg Config) *Worker {
	f := promauto.With(cfg.Reg)
	w := &Worker{
		cfg:      cfg,
		merged:   f.NewCounter(prometheus.CounterOpts{Name: "muster_bucket_compactions_total", Help: "Merges of blocks in the bucket that this node has completed."}),
		failures: f.NewCounter(prometheus.CounterOpts{Name: "muster_bucket_compaction_failures_total", Help: "Failed compactions and erasures of blocks in the bucket. They are retried."}),
	}
	rewriter := rewrite.Rewriter{
		Bucket: cfg.Bucket.Unmonitored(), Dir: cfg.Dir, Store: cfg.Store + "-compact", Limits: cfg.Limits, Now: cfg.Now, Confirm: w.confirm,
		Rechecks: cfg.Rechecks,
		Notef: func(format string, args ...any) {
			cfg.Log.Debug("rewriting blocks in the bucket", "step", strings.TrimSpace(fmt.Sprintf(format, args...)))
		},
	}
	w.compactor.Rewriter = rewriter
	w.eraser.Rewriter = rewriter
	w.eraser.Turn = eraseTurn
	w.status.Store(&Status{})
	return w
}

// Status returns the current status. The caller must not modify its slices.
func (w *Worker) Status() Status { return *w.status.Load() }

// IsReady reports whether this node may change the blocks in the bucket now.
func (w *Worker) IsReady() bool { return w.Status().Ready && w.isEnabled() }

// MayDelete is like IsReady, but is also true for a full bucket.
func (w *Worker) MayDelete() bool {
	_, failing := w.cfg.Bucket.Failing()
	return w.IsReady() || (bucket.IsFull(failing) && w.manages())
}

func (w *Worker) isEnabled() bool {
	_, failing := w.cfg.Bucket.Failing()
	return failing == nil && w.manages()
}

func (w *Worker) manages() bool {
	if state.HistoryOf(w.cfg.Cluster.State().Settings()) != state.HistoryManage {
		return false
	}
	_, stale := w.cfg.Catalogue.Current("")
	return stale == nil && w.cfg.Claim.Refusal(claim.Destroy) == nil && w.cfg.Bucket.ID() != "" && w.cfg.Replayed() && !w.cfg.DeletionTime().IsZero()
}

// Run runs rounds until ctx is canceled.
func (w *Worker) Run(ctx context.Context) error {
	if err := os.RemoveAll(w.cfg.Dir); err != nil {
		w.cfg.Log.Warn("failed to delete the files of an interrupted compaction", "err", err)
	}
	timing.Every(ctx, w.cfg.Timing.Interval(roundInterval), func() {
		for busy := true; busy && ctx.Err() == nil; {
			busy = w.round(ctx)
		}
	})
	return nil
}

// round plans, and then runs at most one erasure and one job for each tenant. It reports whether there were any.
func (w *Worker) round(ctx context.Context) (busy bool) {
	if !w.isEnabled() {
		w.status.Store(&Status{})
		return false
	}
	w.probe(ctx)
	if w.denied != nil {
		w.status.Store(&Status{Denied: w.denied})
		return false
	}
	for _, t := range w.plan() {
		if t.erasure.isDue() && w.isAssigned(t) && ctx.Err() == nil {
			w.erase(ctx, t)
			busy = true
		}
		if t.next != nil && w.isAssigned(t) && ctx.Err() == nil {
			w.compact(ctx, t, *t.next)
			busy = true
		}
	}
	return busy
}

// probe tests the permission to delete, without which compaction would only add copies to the bucket.
func (w *Worker) probe(ctx context.Context) {
	if time.Now().Before(w.probeAt) {
		return
	}
	w.denied = w.compactor.ProbeDeletion(ctx)
	w.probeAt = time.Now().Add(probeInterval)
	if w.denied != nil {
		w.probeAt = time.Now().Add(probeRetry)
	}
}

// isAssigned repeats the checks of a round's start, which may be hours ago.
func (w *Worker) isAssigned(t *tenant) bool {
	return w.isEnabled() && NodeFor(ReadyNodes(w.cfg.Cluster.Health()), t.id) == w.cfg.Node
}

// plan returns the assigned tenants with their next work, and updates the status.
func (w *Worker) plan() (assigned []*tenant) {
	nodes := ReadyNodes(w.cfg.Cluster.Health())
	listed := w.cfg.Catalogue.Latest()
	planner := Planner{NowMs: w.cfg.Now().UnixMilli(), MaxBytes: w.cfg.Limits.InputBytes(), UndoMs: w.cfg.Cluster.State().DeletionDelay()}
	status := &Status{Ready: true}
	repairs := w.cfg.Rechecks.Repairs()
	repaired := repairs != w.repairs || len(listed.Damaged) < w.badMetas
	w.repairs = repairs
	w.badMetas = len(listed.Damaged)
	usableBytes := w.cfg.Limits.UsableBytes()
	former := w.tenants
	w.tenants = map[string]*tenant{}
	w.cfg.Cluster.State().WalkTenantsWithData(func(spec *clusterpb.Tenant) {
		if NodeFor(nodes, spec.GetId()) != w.cfg.Node {
			return
		}
		t := cmp.Or(former[spec.GetId()], &tenant{id: spec.GetId()})
		w.tenants[t.id] = t
		assigned = append(assigned, t)
		planner.Tenant, planner.Incarnation = t.id, spec.GetIncarnation()
		if repaired {
			t.endBackoffs()
		}
		t.endWaitsForSpace(usableBytes)
		t.planJob(planner, listed, status)
		t.planErasure(layout.DeletionsOf(spec), listed, status)
	})
	w.eraser.Retain(func(id string) bool { return w.tenants[id] != nil && w.tenants[id].erasure != nil })
	w.status.Store(status)
	return assigned
}

// errOutdated ends a job that the control state no longer allows. The next round plans again.
var errOutdated = errors.New("the tenant, its deletions or the setting history have changed")

// confirm implements rewrite.Rewriter.Confirm.
func (w *Worker) confirm(ctx context.Context, of rewrite.Erasure) error {
	err := w.cfg.ConfirmUpload(ctx, of.Target.Source())
	now := w.erasureOf(of.Target.Tenant)
	managed := state.HistoryOf(w.cfg.Cluster.State().Settings()) == state.HistoryManage
	if !managed || now.Target != of.Target || !now.Deletions.HasSameFinal(of.Deletions) {
		return errOutdated
	}
	return err
}

func (w *Worker) erasureOf(id string) rewrite.Erasure {
	st := w.cfg.Cluster.State()
	t := st.TenantWithData(id)
	if t == nil {
		return rewrite.Erasure{}
	}
	return rewrite.ErasureOf(st, t, w.cfg.Bucket.ID(), w.cfg.Catalogue.Latest())
}
