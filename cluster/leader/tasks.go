package leader

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cluster/certs"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Tasks runs the leader's periodic tasks whenever this node is the leader.
type Tasks struct {
	Name      string
	Timing    timing.Timing
	Log       *slog.Logger
	Raft      *consensus.Host
	Disk      *consensus.Disk
	Barriers  *consensus.ReadPoints
	Observer  *Observer
	Transfers *Transfers
	Certs     *certs.Keeper
	Metrics   *Metrics
	// Report records the leader's own health report, in place of a heartbeat.
	Report func(*consensus.Engine)
	// UpgradeNetworks collects the public networks that a raise to cluster version 11 must trust. It may be nil.
	UpgradeNetworks func(context.Context) ([]string, error)
	// Rounds is notified to trigger a round of tasks.
	Rounds timing.Notifier

	// RoutesClosed is true while every tenant's assignments to former rings are closed to writes,
	// so that the leader need not scan the tenants for them.
	RoutesClosed atomic.Bool
	// noDeferredShards is true while no tenant waits for a change of its shards.
	noDeferredShards atomic.Bool
	// noErasures is true while all final deletions of series are recorded as erased on the nodes.
	noErasures atomic.Bool
	// seriesRetentionChanged is true if a tenant with series_retention has changed since the last scan for its steps.
	seriesRetentionChanged atomic.Bool
}

// Follow handles a change of the control state.
func (t *Tasks) Follow(c consensus.Change) {
	if c.Keys.Rings || c.Keys.AllTenants || slices.ContainsFunc(c.Keys.Tenants, func(id string) bool { return state.HasOpenRoute(c.New.Tenant(id)) }) {
		t.RoutesClosed.Store(false)
	}
	if c.Keys.AllTenants || slices.ContainsFunc(c.Keys.Tenants, func(id string) bool { _, deferred := c.New.DeferredShardsOf(c.New.Tenant(id)); return deferred }) {
		t.noDeferredShards.Store(false)
	}
	if c.Keys.AllTenants || slices.ContainsFunc(c.Keys.Tenants, func(id string) bool { return c.New.TenantWithData(id).GetDeletions() != nil }) {
		t.noErasures.Store(false)
	}
	if slices.ContainsFunc(c.Keys.Tenants, func(id string) bool { return c.New.Tenant(id).GetSpec().GetSeriesRetention() != nil }) {
		t.seriesRetentionChanged.Store(true)
	}
	logChange(t.Log, t.Raft.Engine(), c)
}

// Term runs the leader's tasks for one period of leadership. Each task gathers facts, decides in a
// pure function, and commits the decision. Decisions depend only on the control state, the Raft
// configuration and the members' reports, so a new leader can resume its predecessor's work.
type Term struct {
	*Tasks
	clock *roster.Clock
	e     *consensus.Engine
	moves *slotMoves

	finding string // result of the last control state comparison, kept to avoid repeated log lines
	// supported is the newest cluster version that all members support, or 0 if a member
	// is unresponsive.
	supported      uint32
	supportedSince time.Time
	// retentionSearched is when the tenants were last scanned for shortened retentions that are due
	// to take effect.
	retentionSearched time.Time
	fsyncChecked      uint64 // revision up to which no durability setting awaits confirmation
}

// NewTerm returns a Term for a new period of leadership.
func NewTerm(t *Tasks, e *consensus.Engine) *Term {
	l := &Term{Tasks: t, clock: t.Observer.Clock, e: e}
	l.moves = newSlotMoves(l)
	return l
}

func (l *Term) gather() *Facts { return l.Observer.Gather(l.e) }

// commit commits a change that the leader itself decided on, and propagates the commit to the
// followers.
func (l *Term) commit(ctx context.Context, cmd *clusterpb.Command) error {
	ctx, cancel := context.WithTimeout(ctx, l.Timing.Ask)
	defer cancel()
	if r := l.Disk.Refusal(l.Name, l.Raft.State().FreesDisk(cmd)); r != nil {
		return &state.RefusedError{Refusal: r}
	}
	cmd.Actor, cmd.Source = "leader", l.Name
	res, err := l.e.Apply(ctx, cmd)
	switch {
	case err != nil:
		return err
	case res.Refusal != nil:
		return &state.RefusedError{Refusal: res.Refusal}
	}
	l.Barriers.Start()
	l.Rounds.Notify()
	return nil
}

// Run runs the tasks whenever this node is the leader, until ctx is done.
func (t *Tasks) Run(ctx context.Context, e *consensus.Engine) {
	whileLeading(ctx, e.Raft.LeaderCh(), func(ctx context.Context) func() {
		t.Log.Info("leadership gained")
		t.Observer.Contacts.Forget()
		t.Metrics.StepsLeft.Set(0)
		t.RoutesClosed.Store(false)
		stop := NewTerm(t, e).start(ctx)
		return func() {
			stop()
			t.Log.Info("leadership lost")
		}
	})
}

// whileLeading calls the begin callback each time the channel reports that leadership was gained,
// and calls the returned stop function at the channel's next value. The channel may coalesce a loss
// and a gain of leadership into a second true. That restarts the work, since another leader may
// have acted in between.
func whileLeading(ctx context.Context, leads <-chan bool, begin func(context.Context) (stop func())) {
	stop := func() {}
	defer func() { stop() }()
	for {
		select {
		case <-ctx.Done():
			return
		case gained := <-leads:
			stop()
			stop = func() {}
			if gained {
				stop = begin(ctx)
			}
		}
	}
}

// start runs the leader loop in a goroutine. The returned function stops it and waits for it.
func (l *Term) start(ctx context.Context) func() {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		l.run(ctx)
	}()
	return func() {
		cancel()
		<-done
	}
}

// run runs a round of all tasks periodically and after every change. The first round waits until
// this node has applied everything that previous leaders committed.
func (l *Term) run(ctx context.Context) {
	tick := time.NewTicker(l.Timing.Round)
	defer tick.Stop()
	expired := time.Now()
	caughtUp := false
	for {
		if why := l.Raft.FSM.Halted(); why != "" {
			l.warn(ctx, "transfer leadership", l.resign(ctx, cannotLead, why))
		}
		if !caughtUp {
			_, err := l.e.Barrier(ctx)
			caughtUp = err == nil
		}
		if caughtUp && l.e.Leads() {
			l.Report(l.e)
			l.round(ctx)
		}
		if now := time.Now(); caughtUp && !l.Raft.State().IsHeld() && now.Sub(expired) >= l.Timing.Expire {
			expired = now
			l.warn(ctx, "expire", l.Expire(ctx))
		}
		l.Raft.RestartIfStuck(ctx, l.e)
		batch := l.moves.nextBatch()
		l.moves.pause(ctx)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-l.Rounds:
		case <-batch:
		}
	}
}

// round runs each task once. Leadership transfers come before slot moves: followers learn of a
// commit made just before a transfer only from the next leader, and writes to the moved slots would
// wait until then.
func (l *Term) round(ctx context.Context) {
	if l.Raft.State().IsHeld() {
		l.warn(ctx, "raise the cluster version", l.endHold(ctx))
		return
	}
	for _, task := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"compare states", l.compareStates},
		{"resign if the disk is nearly full", l.ResignIfDiskFull},
		{"resign if the clock is wrong", l.ResignIfClockWrong},
		{"resign if links are broken", l.resignIfImpaired},
		{"resign before leaving", l.resignIfLeaving},
		{"reconcile the raft configuration", l.reconcileServers},
		{"activate joined nodes", l.activate},
		{"choose voters", l.chooseVoters},
		{"distribute the CA key", func(ctx context.Context) error { return l.Certs.DistributeCAKey(ctx, l.e) }},
		{"retire the old CA", func(ctx context.Context) error { return l.Certs.DropOldCAs(ctx, l.commit) }},
		{"mark absent members", l.markAbsences},
		{"choose the evaluators of rules", l.chooseEvaluators},
		{"close epochs", l.closeEpochs},
		{"fit automatic shards", l.fitShards},
		{"close routes", l.closeRoutes},
		{"confirm fsync", l.confirmFsync},
		{"complete delayed deletions", l.endDeletions},
		{"confirm erased series", l.confirmErasure},
		{"move slots", l.moves.run},
		{"assign copy targets", l.assignTargets},
		{"complete drains and removals", l.endDepartures},
		{"raise the cluster version", l.upgrade},
	} {
		if ctx.Err() != nil || !l.e.Leads() {
			return
		}
		l.warn(ctx, task.name, task.do(ctx))
	}
}

// warn logs a task's error, unless the leader loop is stopping.
func (l *Term) warn(ctx context.Context, task string, err error) {
	if err != nil && ctx.Err() == nil {
		l.Log.Warn("leader task failed: "+task, "err", err)
	}
}
