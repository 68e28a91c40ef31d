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

// Tasks are what this node does whenever it leads.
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
	// Report is the leader's heartbeat to itself.
	Report func(*consensus.Engine)
	// Rounds is rung if there is something to do.
	Rounds timing.Notifier

	// RoutesClosed says that no past route of a tenant is open.
	RoutesClosed atomic.Bool
}

// Follow takes note of a change of the control state.
func (t *Tasks) Follow(c consensus.Change) {
	if c.Keys.Rings || c.Keys.AllTenants || slices.ContainsFunc(c.Keys.Tenants, func(id string) bool { return state.HasOpenRoute(c.New.Tenant(id)) }) {
		t.RoutesClosed.Store(false)
	}
	logChange(t.Log, t.Raft.Engine(), c)
}

// Term carries out the tasks of the cluster's leader: it exists for as long as this
// node leads. A task gathers facts, decides in a function that needs nothing else, and
// commits the decision. Everything follows from the control state, Raft's configuration
// and what the members report, so any leader resumes what another one left.
type Term struct {
	*Tasks
	clock *roster.Clock
	e     *consensus.Engine
	moves *slotMoves

	finding string // what the last comparison of control states has found
	// supported is the newest cluster version that all members support; 0: one is silent.
	supported      uint32
	supportedSince time.Time
	// retentionSearched is when the tenants were last searched for expired retention delays.
	retentionSearched time.Time
}

// NewTerm is for one time in which this node leads.
func NewTerm(t *Tasks, e *consensus.Engine) *Term {
	l := &Term{Tasks: t, clock: t.Observer.Clock, e: e}
	l.moves = newSlotMoves(l)
	return l
}

func (l *Term) gather() *Facts { return l.Observer.Gather(l.e) }

// commit makes a change that the leader itself decided on, and tells the followers.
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

// Run does the tasks whenever this node leads, until ctx ends.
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

// whileLeading begins at each true and stops what it began at the next value.
// The channel may merge "lost" and "gained" into another true: that begins
// anew, since another leader may have been at work in between.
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

// start runs the leader in a goroutine; the returned func ends it and waits.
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

// run does a round of all tasks now and then, and whenever something has changed. The
// first one waits until this node has applied what the leaders before it committed.
func (l *Term) run(ctx context.Context) {
	tick := time.NewTicker(l.Timing.Round)
	defer tick.Stop()
	expired := time.Now()
	caughtUp := false
	for {
		if why := l.Raft.FSM.Halted(); why != "" {
			l.warn(ctx, "hand over", l.resign(ctx, cannotLead, why))
		}
		if !caughtUp {
			_, err := l.e.Barrier(ctx)
			caughtUp = err == nil
		}
		if caughtUp {
			l.Report(l.e)
			l.round(ctx)
		}
		if now := time.Now(); caughtUp && now.Sub(expired) >= l.Timing.Expire {
			expired = now
			l.warn(ctx, "expire", l.Expire(ctx))
		}
		l.Raft.RestartIfStuck(ctx, l.e)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-l.Rounds:
		case <-l.moves.nextBatch():
		}
	}
}

// round does each task once. Handing over comes before slots move: what a leader commits
// just before it hands over the others hear of from the next one only, and writes to
// slots that moved wait until then.
func (l *Term) round(ctx context.Context) {
	for _, task := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"compare states", l.compareStates},
		{"hand over before the disk is full", l.ResignIfDiskFull},
		{"hand over while the clock is wrong", l.ResignIfClockWrong},
		{"hand over before leaving", l.resignIfLeaving},
		{"reconcile raft's servers", l.reconcileServers},
		{"activate joined nodes", l.activate},
		{"choose voters", l.chooseVoters},
		{"place the CA's key", func(ctx context.Context) error { return l.Certs.DistributeCAKey(ctx, l.e) }},
		{"retire the old CA", func(ctx context.Context) error { return l.Certs.DropOldCAs(ctx, l.commit) }},
		{"note who is away", l.noteAbsences},
		{"close epochs", l.closeEpochs},
		{"close routes", l.closeRoutes},
		{"end the delay of deletions", l.endDeletions},
		{"move slots", l.moves.run},
		{"assign backfill targets", l.assignTargets},
		{"end drains and removals", l.endDepartures},
		{"raise the cluster version", l.upgrade},
	} {
		if ctx.Err() != nil || !l.e.Leads() {
			return
		}
		l.warn(ctx, task.name, task.do(ctx))
	}
}

// warn logs the error of a task, unless the leader is ending.
func (l *Term) warn(ctx context.Context, task string, err error) {
	if err != nil && ctx.Err() == nil {
		l.Log.Warn("leader: "+task, "err", err)
	}
}
