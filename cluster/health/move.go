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

// maintenanceText says why nothing moves, and the command that ends it.
const maintenanceText = "maintenance is on (`muster settings set maintenance=false`)"

// Progress is how far the move of a ring's slots is. It follows from the state and the
// health reports, so that every node can tell.
type Progress struct {
	// Cancelled means that the slots stay where they are until somebody asks for a move
	// or the members change.
	Cancelled bool
	// Cause says in words why slots move. Nodes are the members that joined or leave.
	Cause string
	Nodes []string
	// By is who asked for the move; empty if it began by itself.
	By string
	// Since is the revision at which it began, and SinceMs the time, Unix milliseconds.
	// Both are 0 if the leader has not begun it yet.
	Since   uint64
	SinceMs int64
	// Moved and Left count the steps that are done and those that are left. Each changes
	// one replica of one slot.
	Moved, Left int
	// Slots counts the slots that are not on their target.
	Slots int
	// Gains are the slots that nodes still receive, by node name.
	Gains []Gain
	// ETA is how long it still takes at the configured speed; negative if it waits for
	// something.
	ETA time.Duration
	// WaitsFor lists what the move waits for, and since when.
	WaitsFor []string
	// CancelledMs and CancelledBy say when and by whom it was cancelled.
	CancelledMs int64
	CancelledBy string
}

// Gain is what a node still receives in a move.
type Gain struct {
	Node  string
	Slots int
	// Series estimates the number of series in these slots.
	Series int64
}

// MoveProgress is the progress of the ring's move; nil if there is none, and if a cancelled
// one left nothing to do. now is in Unix milliseconds.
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

// countGains counts what each node still receives, and how long that takes.
func (p *Progress) countGains(s *state.State, r *state.Ring, target []ring.Set, price map[ring.Store]float64) {
	slots, series := arrivals(r, target, price)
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

// findObstacles lists what the move waits for, if that takes more than a moment.
func (p *Progress) findObstacles(s *state.State, r *state.Ring, target []ring.Set, healths []*clusterpb.Health, now int64) {
	if s.Settings().GetMaintenance() {
		p.WaitsFor = append(p.WaitsFor, maintenanceText)
	}
	absent := AbsentOrDraining(healths)
	for _, g := range p.Gains {
		if why := absent(s.Member(g.Node)); why != "" {
			p.WaitsFor = append(p.WaitsFor, g.Node+" "+why+" and takes no slot")
		}
	}
	if n := len(s.Eligible(r)); n < r.RF() && len(s.LeavingMembers(r)) > 0 {
		p.WaitsFor = append(p.WaitsFor, fmt.Sprintf("there are %d other nodes for %d replicas", n, r.RF()))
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

// Percent is how much is done, 0 to 100. It is 100 only if nothing is left.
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
		return text + "; waits: " + strings.Join(p.WaitsFor, ", ")
	default:
		return text + ", " + p.ETA.String() + " left"
	}
}

// MayReceiveSlots are the stores that may receive slots: their nodes were heard within the time
// `fresh` and have announced the revision that activated them. A member that drains gets
// none, because it may be stopped at any moment.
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
