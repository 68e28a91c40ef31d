package leader

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// slotMoves move the slots of rings to their target, the replicas that they are planned to
// have: after nodes have joined or left, when an operator asks for it, and when slots lack
// replicas. New samples go to the new replicas; old ones stay where they are and are not
// copied. A step changes one replica of a slot. The next step waits until no write can use
// the former replicas (package ring calls that a closed epoch).
type slotMoves struct {
	log     *slog.Logger
	metrics *Metrics
	clock   func() time.Time
	gather  func() *Facts
	commit  func(context.Context, *clusterpb.Command) error
	budget  *moveBudget
	plans   map[planKey]targetPlan
	active  bool // the last look found slots to move
	leaving bool // this node leaves, and has tried to hand over in this round
}

func newSlotMoves(l *Term) *slotMoves {
	return &slotMoves{
		log: l.Log, metrics: l.Metrics, clock: l.clock.Now, gather: l.gather, commit: l.commit,
		budget: newMoveBudget(l.Timing.Batch), plans: map[planKey]targetPlan{},
	}
}

// targetPlan is where the slots of a ring are going. It holds for one move, as long as nodes
// and number of replicas stay the same.
type targetPlan struct {
	askedRevision uint64
	nodes         []ring.Node
	rf            int
	target        []ring.Set
}

// planKey names a plan: of a ring for all its nodes, or for those that are present.
type planKey struct {
	ring    uint64
	present bool
}

// moveRound is one look at all rings.
type moveRound struct {
	*Facts
	healths []*clusterpb.Health
	// absent says why a member takes no samples.
	absent state.Absence

	due  bool    // a batch may be committed
	rate float64 // new series a second that each receiver may get

	left int  // steps to come
	sent bool // a batch was committed
}

// run goes on with the move of every ring that has one, and begins those that are due.
// Slots that take no writes because they lack replicas get some at once. All others move in
// batches, and not while the cluster is in maintenance. If this node has just begun to leave, it hands
// over first.
func (s *slotMoves) run(ctx context.Context) error {
	f := s.gather()
	if leaves(f) && !s.leaving {
		return nil
	}
	rings := slices.DeleteFunc(f.st.Rings(), func(r *state.Ring) bool { return !f.st.IsMoving(r) || len(f.st.Eligible(r)) == 0 })
	maps.DeleteFunc(s.plans, func(k planKey, _ targetPlan) bool {
		return !slices.ContainsFunc(rings, func(r *state.Ring) bool { return r.Spec.GetId() == k.ring })
	})
	s.active = len(rings) > 0
	if !s.active {
		s.metrics.StepsLeft.Set(0)
		return nil
	}
	round := &moveRound{Facts: f, healths: f.Healths(), due: s.budget.Due(f.now) && !f.st.Settings().GetMaintenance()}
	round.rate = moveRate(f.st.Settings().GetMoveSeriesPerSecond(), round.healths, f.timing.Fresh)
	round.absent = health.RefusingSamples(round.healths).OrElse(func(m *clusterpb.Member) string {
		if f.heard.Silent(m, f.now) {
			return "does not answer"
		}
		return ""
	})
	for _, r := range rings {
		if err := s.moveRing(ctx, round, r); err != nil {
			return fmt.Errorf("ring %s: %w", r.Spec.GetName(), err)
		}
	}
	if round.sent {
		s.budget.Sent(f.now)
	}
	s.metrics.StepsLeft.Set(float64(round.left))
	return nil
}

// seriesPerProcessor is how many new series a second a move may bring to a node for
// each of its processors.
const seriesPerProcessor = 1000

// moveRate is how many new series a second each receiver may get: what the setting
// allows, and at most seriesPerProcessor for each processor of the smallest live member, so
// that a move leaves the members time for writes. A member of an older release does
// not report its processors and counts as having one.
func moveRate(setting int64, healths []*clusterpb.Health, fresh time.Duration) float64 {
	rate := float64(setting)
	for _, h := range healths {
		if health.HeardWithin(h, fresh) {
			rate = min(rate, seriesPerProcessor*float64(max(h.GetReport().GetProcessors(), 1)))
		}
	}
	return rate
}

// nextBatch returns a channel that fires when the next batch may be committed; nil if no
// slots move, or a batch is due already.
func (s *slotMoves) nextBatch() <-chan time.Time {
	if rest := s.budget.Rest(time.Now()); s.active && rest > 0 {
		return time.After(rest)
	}
	return nil
}

// moveRing does what is next for one ring: it ends the move, begins one, or moves slots.
func (s *slotMoves) moveRing(ctx context.Context, round *moveRound, r *state.Ring) error {
	st, target := round.st, s.planner(false)(r, round.st.Eligible(r))
	if state.SlotsOffTarget(r, target) == 0 {
		return s.endMove(ctx, st, r)
	}
	round.left += ring.StepsLeft(r.Table, target, r.Quorum())
	if begin := moveToBegin(st, r); begin != nil {
		if err := s.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_BeginMove{BeginMove: begin}}); err != nil {
			return fmt.Errorf("begin a move: %w", err)
		}
		return nil // the state is another now: the next round goes on
	}
	urgent := st.UrgentSlots(r, round.absent)
	if !round.due && len(urgent) == 0 {
		return nil
	}
	may := health.MayReceiveSlots(st, round.healths, round.timing.Fresh)
	next := state.NextMoveSteps(st, r, st.TargetNow(r, target, may, round.Away, s.planner(true)), may)
	steps, batch := s.budget.Choose(stepCosts(st, r, next, health.SeriesPerSlot(st, round.healths), urgent), round.rate, round.due, round.now)
	if len(steps) == 0 {
		return nil
	}
	if err := s.commit(ctx, state.MoveCommand(r, steps)); err != nil {
		return err
	}
	round.left, round.sent = round.left-len(steps), round.sent || batch
	s.metrics.Steps.Add(float64(len(steps)))
	s.log.Info("slots moved", "ring", r.Spec.GetName(), "slots", len(steps), "series_per_second", int(round.rate))
	return nil
}

// planner plans where the slots of a ring should go, once for each move, set of nodes and
// number of replicas.
func (s *slotMoves) planner(present bool) state.Planner {
	return func(r *state.Ring, nodes []ring.Node) []ring.Set {
		key, asked := planKey{r.Spec.GetId(), present}, r.Spec.GetMove().GetAsked()
		p := s.plans[key]
		if p.target == nil || p.askedRevision != asked || p.rf != r.RF() || !slices.Equal(p.nodes, nodes) {
			p = targetPlan{askedRevision: asked, nodes: nodes, rf: r.RF(), target: state.PlanSlots(r, nodes)}
			s.plans[key] = p
		}
		return p.target
	}
}

// moveToBegin returns the move to begin; nil if none is due, or the one that runs covers it.
// A move that an operator asked for stays that operator's while nodes join, or are away.
func moveToBegin(st *state.State, r *state.Ring) *clusterpb.BeginMove {
	move, begin := r.Spec.GetMove(), st.DueMove(r)
	if begin == nil {
		return nil // an operator asked for the move
	}
	if state.IsMoveRunning(move) && (move.GetCause() == begin.GetCause() && slices.Equal(move.GetNodes(), begin.GetNodes()) ||
		begin.GetCause() == clusterpb.MoveCause_MOVE_REPAIR && len(begin.GetNodes()) == 0 ||
		begin.GetCause() != clusterpb.MoveCause_MOVE_REMOVAL && move.GetCause() == clusterpb.MoveCause_MOVE_REBALANCE) {
		return nil
	}
	return begin
}

// endMove commits that the ring's slots have reached their target.
func (s *slotMoves) endMove(ctx context.Context, st *state.State, r *state.Ring) error {
	members, _ := state.PlanRevisions(st, r)
	err := s.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_EndMove{EndMove: &clusterpb.EndMove{
		Ring: r.Spec.GetId(), Asked: r.Spec.GetMove().GetAsked(), Followed: members,
	}}})
	if err != nil {
		return fmt.Errorf("end a move: %w", err)
	}
	if m := r.Spec.GetMove(); state.IsMoveRunning(m) {
		s.log.Info("slots are where they should be", "ring", r.Spec.GetName(), "cause", state.MoveCauseText(m), "steps", m.GetMoved(),
			"took", time.Duration(max(s.clock().UnixMilli()-m.GetSinceMs(), 0))*time.Millisecond)
	}
	return nil
}

// Metrics count the moves of slots.
type Metrics struct {
	Steps     prometheus.Counter
	StepsLeft prometheus.Gauge
}

// NewMetrics makes the metrics, which the caller registers.
func NewMetrics() *Metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	return &Metrics{
		Steps: counter("muster_cluster_move_steps_total", "Slot replicas that this node, as the leader, has given to other stores, or taken away."),
		StepsLeft: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "muster_cluster_move_steps_left",
			Help: "Slot replicas that have to move still, over all rings, as the leader last looked; 0 elsewhere.",
		}),
	}
}
