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

// slotMoves moves each ring's slots to their planned replicas after nodes join or leave, at an
// operator's request, and when slots are under-replicated. New samples go to the new replicas; a
// move does not copy old samples. A step changes one replica of a slot. The next step waits until
// no write can use the former replicas, which package ring calls a closed epoch.
type slotMoves struct {
	log     *slog.Logger
	metrics *Metrics
	clock   func() time.Time
	gather  func() *Facts
	commit  func(context.Context, *clusterpb.Command) error
	budget  *moveBudget
	plans   map[planKey]targetPlan
	active  bool // whether the last round found slots to move
	leaving bool // whether this node is draining or being removed, and has tried to transfer leadership in this round of tasks
}

func newSlotMoves(l *Term) *slotMoves {
	return &slotMoves{
		log: l.Log, metrics: l.Metrics, clock: l.clock.Now, gather: l.gather, commit: l.commit,
		budget: newMoveBudget(l.Timing.Batch), plans: map[planKey]targetPlan{},
	}
}

// targetPlan holds the planned replicas of a ring's slots. It is valid for one move, as long as the
// nodes and the replication factor stay the same.
type targetPlan struct {
	askedRevision uint64
	nodes         []ring.Node
	rf            int
	target        []ring.Set
}

// planKey identifies a ring's cached slot placement: either over all of its nodes, or only over the
// nodes that are currently available.
type planKey struct {
	ring    uint64
	present bool
}

// moveRound holds the state of one pass in which the leader moves the slots of all rings.
type moveRound struct {
	*Facts
	healths []*clusterpb.Health
	// absent returns the reason why a member accepts no samples, or "".
	absent state.Absence

	due  bool    // whether the next batch of slot moves may be committed
	rate float64 // new series per second that slot moves may create on each store

	left int  // number of replica changes that remain, in all rings
	sent bool // whether this pass has committed a batch of slot moves
}

// run continues each ring's move and starts the moves that are due. Slots that cannot accept writes
// for lack of replicas get new replicas immediately. Other slots move in batches, and not while the
// cluster is in maintenance. If this node has just started to leave, it first tries to transfer
// leadership.
func (s *slotMoves) run(ctx context.Context) error {
	f := s.gather()
	if isLeaving(f) && !s.leaving {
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
	round.absent = health.RefusingShares(round.healths).OrElse(func(m *clusterpb.Member) string {
		if f.heard.Silent(m, f.now) {
			return "is not responding"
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

// seriesPerCPU is how many new series per second and CPU a move may create on a node.
const seriesPerCPU = 1000

// moveRate returns how many new series per second slot moves may create on each store: the
// configured rate, capped at seriesPerCPU per CPU of the smallest live member, so that a move
// leaves CPU time for writes.
func moveRate(setting int64, healths []*clusterpb.Health, fresh time.Duration) float64 {
	rate := float64(setting)
	for _, h := range healths {
		if health.HeardWithin(h, fresh) {
			rate = min(rate, seriesPerCPU*float64(max(h.GetReport().GetProcessors(), 1)))
		}
	}
	return rate
}

// nextBatch returns a channel that fires when the next batch of slot moves may be committed. It
// returns nil if no slots are moving or a batch is already due.
func (s *slotMoves) nextBatch() <-chan time.Time {
	if rest := s.budget.Rest(time.Now()); s.active && rest > 0 {
		return time.After(rest)
	}
	return nil
}

// maxRoundPause is the longest time for which a move delays the leader's other tasks.
const maxRoundPause = 250 * time.Millisecond

// pause spaces the leader's rounds between two batches. Each round reads all slots, and every member's report
// of every commit would otherwise start one.
func (s *slotMoves) pause(ctx context.Context) {
	if !s.active {
		return
	}
	select {
	case <-ctx.Done():
	case <-time.After(min(s.budget.Rest(time.Now()), s.budget.every/2, maxRoundPause)):
	}
}

// moveRing takes the next action for one ring: it ends its move, starts a move, or moves slots.
func (s *slotMoves) moveRing(ctx context.Context, round *moveRound, r *state.Ring) error {
	st, target := round.st, s.planner(false)(r, round.st.Eligible(r))
	if state.SlotsOffTarget(r, target) == 0 {
		return s.endMove(ctx, st, r)
	}
	round.left += ring.StepsLeft(r.Table, target, r.Quorum())
	if begin := moveToStart(st, r); begin != nil {
		if err := s.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_BeginMove{BeginMove: begin}}); err != nil {
			return fmt.Errorf("start a move: %w", err)
		}
		return nil // the state has changed, so continue in the next round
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

// planner returns a function that plans the replicas of a ring's slots. Plans are cached per move,
// node set and replication factor.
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

// moveToStart returns the command that starts moving a ring's slots, or nil if no move is needed or
// the running move already covers the need. A rebalance that an operator requested is not restarted
// when nodes join or become unavailable.
func moveToStart(st *state.State, r *state.Ring) *clusterpb.BeginMove {
	move, begin := r.Spec.GetMove(), st.DueMove(r)
	if begin == nil {
		return nil // no new move is needed; any move that is still running is a rebalance that an operator requested
	}
	if state.IsMoveRunning(move) && (move.GetCause() == begin.GetCause() && slices.Equal(move.GetNodes(), begin.GetNodes()) ||
		begin.GetCause() == clusterpb.MoveCause_MOVE_REPAIR && len(begin.GetNodes()) == 0 ||
		begin.GetCause() != clusterpb.MoveCause_MOVE_REMOVAL && move.GetCause() == clusterpb.MoveCause_MOVE_REBALANCE) {
		return nil
	}
	return begin
}

// endMove commits the end of a ring's slot move, once every slot has its planned replicas.
func (s *slotMoves) endMove(ctx context.Context, st *state.State, r *state.Ring) error {
	members, _ := state.PlanRevisions(st, r)
	err := s.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_EndMove{EndMove: &clusterpb.EndMove{
		Ring: r.Spec.GetId(), Asked: r.Spec.GetMove().GetAsked(), Followed: members,
	}}})
	if err != nil {
		return fmt.Errorf("end a move: %w", err)
	}
	if m := r.Spec.GetMove(); state.IsMoveRunning(m) {
		s.log.Info("slot move complete", "ring", r.Spec.GetName(), "cause", state.MoveCauseText(m), "steps", m.GetMoved(),
			"took", time.Duration(max(s.clock().UnixMilli()-m.GetSinceMs(), 0))*time.Millisecond)
	}
	return nil
}

// Metrics holds the metrics for slot moves.
type Metrics struct {
	Steps     prometheus.Counter
	StepsLeft prometheus.Gauge
}

// NewMetrics creates the metrics. The caller registers them.
func NewMetrics() *Metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	return &Metrics{
		Steps: counter("muster_cluster_move_steps_total", "Slot replicas that this node, as the leader, has moved to other stores or removed."),
		StepsLeft: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "muster_cluster_move_steps_left",
			Help: "Slot replicas that still have to move, in all rings, as of the leader's last round. 0 on other nodes.",
		}),
	}
}
