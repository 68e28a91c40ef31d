package health

import (
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Forecast describes the predicted effects of a drain or a removal.
type Forecast struct {
	// ToleranceBefore is the current failure tolerance. ToleranceAfter is the tolerance once the
	// change and all resulting slot moves are complete.
	ToleranceBefore, ToleranceAfter int
	// Slots counts the slot replicas that the member holds.
	Slots int
	// Warnings lists one-line warnings for the operator.
	Warnings []string
}

// ForecastOf predicts the effects of draining or removing the named member. It takes the current
// state and the state with the drain or removal command applied.
func ForecastOf(s *state.State, after *state.State, name string, healths []*clusterpb.Health, now int64) Forecast {
	m := s.Member(name)
	f := Forecast{Slots: s.StoreUse(state.StoreOf(m.GetStore())).Slots}
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	f.ToleranceBefore = FailureTolerance(s, healths, now)
	if after.Member(name).GetState() == clusterpb.MemberState_DRAINING {
		f.ToleranceAfter = FailureTolerance(after, healths, now)
		if voters, live := countVoters(healths, after, absent); live < voters/2+1 {
			f.Warnings = append(f.Warnings, fmt.Sprintf("while %s is stopped, only %d of %d voters remain: the control state cannot change and queries need --partial; %s", name, live, voters, DescribeWrites(after, absent.OrElse(RefusingSamples(healths)))))
		}
		if c := coverageWithout(after, healths, absent, now); c.tolerance < 0 {
			f.Warnings = append(f.Warnings, fmt.Sprintf("while %s is stopped, query results for %s are incomplete: such queries need --partial", name, c.weakestSamples()))
		}
		return f
	}
	f.ToleranceAfter = toleranceAfterMoves(after, healths, now)
	f.Warnings = append(f.Warnings, unsavedWarning(name, after.Member(name) == nil, Of(healths, name)))
	for _, loss := range CoverageOf(after, healths, now).Of(Lost) {
		f.Warnings = append(f.Warnings, loss.String())
	}
	for _, r := range after.Rings() {
		spec := r.Spec.GetName()
		switch below, nodes := r.BelowQuorum(), len(after.Eligible(r)); {
		case below > 0 && nodes >= r.RF():
			f.Warnings = append(f.Warnings, fmt.Sprintf("ring %s: writes to %d of %d slots fail with 503 until these slots have moved to other nodes", spec, below, r.Table.Slots()))
		case below > 0:
			f.Warnings = append(f.Warnings, fmt.Sprintf("ring %s: writes to %d of %d slots fail with 503: %d nodes are left, and a write needs %d", spec, below, r.Table.Slots(), nodes, r.Quorum()))
		case nodes < r.RF():
			f.Warnings = append(f.Warnings, fmt.Sprintf("ring %s: %d nodes are left for %d replicas; writes continue, because the write quorum is %d", spec, nodes, r.RF(), r.Quorum()))
		}
	}
	return f
}

// unsavedWarning returns a warning that describes how much of a departing member's data is not in
// the bucket, according to its last report, and what will happen to that data.
func unsavedWarning(name string, forced bool, h *clusterpb.Health) string {
	r := h.GetReport()
	unsaved := fmt.Sprintf("%d blocks and the recent samples of %d series are not in the bucket", r.GetUnshippedBlocks(), r.GetSeries())
	if !r.GetHasBucket() {
		unsaved = fmt.Sprintf("no bucket is configured, and %d series are in memory", r.GetSeries())
	}
	switch {
	case forced && h.GetLastContactMs() < 0:
		return fmt.Sprintf("%s has not responded to the current leader: samples stored only on this node will be lost, and their number is unknown", name)
	case forced:
		return fmt.Sprintf("%s, as of its last heartbeat: %s; samples stored only on this node will be lost", name, unsaved)
	case r.GetHasBucket():
		return fmt.Sprintf("%s: %s; they will be uploaded first", name, unsaved)
	default:
		return fmt.Sprintf("%s: %s; other nodes will copy its samples", name, unsaved)
	}
}

// countVoters returns the number of Raft voters and how many of them are available.
func countVoters(healths []*clusterpb.Health, s *state.State, absent state.Absence) (voters, live int) {
	for _, h := range healths {
		if h.GetRole() != state.RoleLeader && h.GetRole() != state.RoleVoter {
			continue
		}
		voters++
		if m := s.Member(h.GetReport().GetNode()); m != nil && absent(m) == "" {
			live++
		}
	}
	return voters, live
}

// toleranceAfterMoves returns the failure tolerance after all slots, Raft votes and blocks have
// moved.
func toleranceAfterMoves(s *state.State, healths []*clusterpb.Health, now int64) int {
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	active, available := 0, 0
	for _, m := range s.Members() {
		if !state.Eligible(m) {
			continue
		}
		active++
		if absent(m) == "" {
			available++
		}
	}
	voters := DesiredVoters(active)
	// After the copying, closed epochs tolerate as many failures as new epochs, unless
	// --bucket-is-enough skips the copying.
	copies := reportedCopies(s, healths, absent)
	if slices.ContainsFunc(s.Members(), func(m *clusterpb.Member) bool { return m.GetDeparture().GetBucketIsEnough() }) {
		copies = copies.remaining(s)
	}
	least := min(min(voters, available)-(voters/2+1), judgeAll(s, copies, now, ExpiryTime(healths, now)).tolerance)
	reading, writing := s.PresentStores(absent), s.PresentStores(absent.OrElse(RefusingSamples(healths)))
	for _, r := range s.Rings() {
		nodes := s.Eligible(r)
		if len(nodes) == 0 {
			return 0
		}
		for _, set := range ring.Plan(r.Table, nodes, r.RF()) {
			least = min(least, writing.Count(set, 0)-r.Quorum(), reading.Count(set, 0)-ring.ReadQuorum(set.Len(), r.Quorum()))
		}
	}
	return max(0, least)
}

// SmallCluster is the largest cluster size at which every node is a Raft voter.
const SmallCluster = 3

// DesiredVoters returns how many nodes should be Raft voters: up to three, or five in clusters of
// seven or more nodes.
func DesiredVoters(nodes int) int {
	switch {
	case nodes >= 7:
		return 5
	default:
		return min(nodes, SmallCluster)
	}
}
