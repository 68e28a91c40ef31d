package health

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// maintenanceText explains that maintenance mode pauses slot moves, and names the command that
// turns it off.
const maintenanceText = "maintenance is on (turn it off with `muster settings set maintenance=false`)"

// Progress is the progress of moving a ring's slots. It is derived from the control state and the
// health reports, so any node can compute it.
type Progress struct {
	// Cancelled means that the slots stay where they are until an operator requests a move or the
	// membership changes.
	Cancelled bool
	// Cause is the human-readable reason for the move. Nodes lists the members whose arrival or
	// departure caused it.
	Cause string
	Nodes []string
	// By identifies who requested the move. It is empty if the move started automatically.
	By string
	// Since is the revision at which the move started, and SinceMs is its start time in Unix
	// milliseconds. Both are 0 if the leader has not started the move yet.
	Since   uint64
	SinceMs int64
	// Moved and Left count the completed and the remaining steps. Each step changes one replica of
	// one slot.
	Moved, Left int
	// Slots counts the slots that are not yet on their planned replicas.
	Slots int
	// Gains lists how many slots each node has yet to receive, sorted by node name.
	Gains []Gain
	// ETA is the estimated remaining time at the configured rate. It is negative if the move is
	// waiting or cancelled.
	ETA time.Duration
	// WaitsFor lists the reasons why the move is waiting.
	WaitsFor []string
	// CancelledMs and CancelledBy record when and by whom the move was cancelled.
	CancelledMs int64
	CancelledBy string
}

// Gain is the number of slots and series that a node has yet to receive while a ring's slots are
// moving.
type Gain struct {
	Node  string
	Slots int
	// Series estimates the number of series in the slots that the node has yet to receive.
	Series int64
}

// MoveProgress returns the progress of moving a ring's slots. It returns nil if no slots are
// moving, or if a cancelled move has no steps left. The now argument is in Unix milliseconds.
func MoveProgress(s *state.State, r *state.Ring, plan state.Planner, healths []*clusterpb.Health, now int64) *Progress {
	move, nodes := r.Spec.GetMove(), s.Eligible(r)
	cancelled := move.GetCancelled() != 0
	if r.Deleted() || len(nodes) == 0 || move == nil && !s.IsMoving(r) {
		return nil
	}
	if begin := s.DueMove(r); begin != nil && !state.IsMoveRunning(move) {
		move, cancelled = &clusterpb.Move{Cause: begin.GetCause(), Nodes: begin.GetNodes(), By: begin.GetBy()}, false
	}
	target := plan(r, nodes)
	p := &Progress{
		Cancelled: cancelled, Cause: state.MoveCauseText(move), Nodes: move.GetNodes(), By: move.GetBy(),
		Since: move.GetSince(), SinceMs: move.GetSinceMs(), Moved: int(move.GetMoved()),
		Left: ring.StepsLeft(r.Table, target, r.Quorum()), Slots: state.SlotsOffTarget(r, target),
		CancelledMs: move.GetCancelledMs(), CancelledBy: move.GetCancelledBy(),
	}
	if cancelled && p.Left == 0 {
		return nil
	}
	p.countGains(s, r, target, SeriesPerSlot(s, healths))
	if cancelled {
		p.ETA = -1
		return p
	}
	p.findObstacles(s, r, target, healths, now)
	return p
}

// countGains sets Gains to the slots and series that each node has yet to receive, and estimates
// the remaining time.
func (p *Progress) countGains(s *state.State, r *state.Ring, target []ring.Set, seriesPerSlot map[ring.Store]float64) {
	slots, series := arrivals(r, target, seriesPerSlot)
	most := 0.0
	for _, m := range s.Members() {
		if st := state.StoreOf(m.GetStore()); slots[st] > 0 {
			p.Gains = append(p.Gains, Gain{m.GetName(), slots[st], int64(series[st])})
			most = max(most, series[st])
		}
	}
	if rate := s.Settings().GetMoveSeriesPerSecond(); rate > 0 {
		p.ETA = time.Duration(math.Ceil(max(most/float64(rate), 1))) * time.Second
	}
}

// findObstacles sets WaitsFor to the reasons why the move is waiting, ignoring brief waits.
func (p *Progress) findObstacles(s *state.State, r *state.Ring, target []ring.Set, healths []*clusterpb.Health, now int64) {
	if s.Settings().GetMaintenance() {
		p.WaitsFor = append(p.WaitsFor, maintenanceText)
	}
	absent := AbsentOrDraining(healths)
	for _, g := range p.Gains {
		if why := absent(s.Member(g.Node)); why != "" {
			p.WaitsFor = append(p.WaitsFor, g.Node+" "+why+" and cannot receive slots")
		}
	}
	if n := len(s.Eligible(r)); n < r.RF() && len(s.LeavingMembers(r)) > 0 {
		p.WaitsFor = append(p.WaitsFor, fmt.Sprintf("there are only %d other nodes for %d replicas", n, r.RF()))
	}
	overdue := func(e ring.Epoch) bool {
		slot := r.Table.At(e.Slot)
		return now-e.End > RecentContact(healths...).Milliseconds() && (!slot.Replicas.Same(target[e.Slot]) || slot.Quorum != r.Quorum())
	}
	if slices.ContainsFunc(r.Table.Open(), overdue) {
		p.WaitsFor = append(p.WaitsFor, unannouncedStores(s, []*state.Ring{r}, 0, healths)...)
	}
	if len(p.WaitsFor) > 0 {
		p.ETA = -1
	}
}

// Percent returns the move's progress from 0 to 100. It returns 100 only if no steps are left.
func (p *Progress) Percent() int {
	if p.Left == 0 {
		return 100
	}
	return min(p.Moved*100/(p.Moved+p.Left), 99)
}

// String describes the move in one line.
func (p *Progress) String() string {
	text := fmt.Sprintf("%d%%, %d of %d replicas, %s", p.Percent(), p.Moved, p.Moved+p.Left, p.Cause)
	switch {
	case p.Cancelled:
		return "cancelled at " + text
	case len(p.WaitsFor) > 0:
		return text + "; waiting: " + strings.Join(p.WaitsFor, ", ")
	default:
		return text + ", " + p.ETA.String() + " left"
	}
}

// MayReceiveSlots returns the stores that may receive slots. Their members must have contacted the
// leader within the given duration, and their heartbeats must confirm the revision that activated
// them. Draining members are excluded, because they may be stopped at any moment.
func MayReceiveSlots(s *state.State, healths []*clusterpb.Health, fresh time.Duration) map[ring.Store]bool {
	may := map[ring.Store]bool{}
	for _, h := range healths {
		m := s.Member(h.GetReport().GetNode())
		switch r := h.GetReport(); {
		case m == nil || m.GetIncarnation() != r.GetIncarnation():
		case m.GetState() == clusterpb.MemberState_DRAINING:
		case !HeardWithin(h, fresh):
		case r.GetAnnounced() < m.GetActivated():
		case string(s.Store(state.StoreOf(m.GetStore())).GetId()) != string(r.GetStoreId()):
		default:
			may[state.StoreOf(m.GetStore())] = true
		}
	}
	return may
}
