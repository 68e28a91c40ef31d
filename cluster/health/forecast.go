package health

import (
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Forecast says what a drain or a removal would change.
type Forecast struct {
	// ToleranceBefore and ToleranceAfter are the failure tolerance now, and after the change
	// and all the moves that follow from it.
	ToleranceBefore, ToleranceAfter int
	// Slots counts the slot replicas that the member holds.
	Slots int
	// Warnings are lines for the operator.
	Warnings []string
}

// ForecastOf compares a state with the one after a command that drains or removes the
// member.
func ForecastOf(s *state.State, after *state.State, name string, healths []*clusterpb.Health, now int64) Forecast {
	m := s.Member(name)
	f := Forecast{Slots: s.StoreUse(state.StoreOf(m.GetStore())).Slots}
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	f.ToleranceBefore = FailureTolerance(s, healths, now)
	if after.Member(name).GetState() == clusterpb.MemberState_DRAINING {
		f.ToleranceAfter = FailureTolerance(after, healths, now)
		if voters, live := countVoters(healths, after, absent); live < voters/2+1 {
			f.Warnings = append(f.Warnings, fmt.Sprintf("while %s is stopped %d of %d voters are left: the control state cannot change, queries answer with --partial alone; %s", name, live, voters, DescribeWrites(after, absent.OrElse(RefusingSamples(healths)))))
		}
		if c := coverageWithout(after, healths, absent, now); c.tolerance < 0 {
			f.Warnings = append(f.Warnings, fmt.Sprintf("while %s is stopped answers about %s are incomplete: such queries need --partial", name, c.weakestSamples()))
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
			f.Warnings = append(f.Warnings, fmt.Sprintf("ring %s: writes to %d of %d slots get 503 until others have taken them", spec, below, r.Table.Slots()))
		case below > 0:
			f.Warnings = append(f.Warnings, fmt.Sprintf("ring %s: writes to %d of %d slots get 503: %d nodes are left, and a write needs %d", spec, below, r.Table.Slots(), nodes, r.Quorum()))
		case nodes < r.RF():
			f.Warnings = append(f.Warnings, fmt.Sprintf("ring %s: %d nodes are left for %d replicas; writes go on, they need %d", spec, nodes, r.RF(), r.Quorum()))
		}
	}
	return f
}

// unsavedWarning says how much data of a member that leaves is not in the bucket,
// according to its last report, and what happens to it.
func unsavedWarning(name string, forced bool, h *clusterpb.Health) string {
	r := h.GetReport()
	what := fmt.Sprintf("%d blocks and the samples of %d series since are not in the bucket", r.GetUnshippedBlocks(), r.GetSeries())
	if !r.GetHasBucket() {
		what = fmt.Sprintf("it has no bucket, and %d series in memory", r.GetSeries())
	}
	switch {
	case forced && h.GetLastContactMs() < 0:
		return fmt.Sprintf("%s has not been heard by this leader: what it alone has is given up, and how much that is nobody can tell", name)
	case forced:
		return fmt.Sprintf("%s, when it was last heard: %s; what it alone has is given up", name, what)
	case r.GetHasBucket():
		return fmt.Sprintf("%s: %s; they go there first", name, what)
	default:
		return fmt.Sprintf("%s: %s; other nodes copy its samples", name, what)
	}
}

// countVoters counts the voters, and the available ones among them.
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

// toleranceAfterMoves is the failure tolerance after all slots, votes and blocks have moved.
func toleranceAfterMoves(s *state.State, healths []*clusterpb.Health, now int64) int {
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	active, there := 0, 0
	for _, m := range s.Members() {
		if !state.Eligible(m) {
			continue
		}
		active++
		if absent(m) == "" {
			there++
		}
	}
	voters := DesiredVoters(active)
	// The backfill gives closed epochs the tolerance of new ones, unless the bucket replaces a copy.
	copies := reportedCopies(s, healths, absent)
	if slices.ContainsFunc(s.Members(), func(m *clusterpb.Member) bool { return m.GetDeparture().GetBucketIsEnough() }) {
		copies = copies.remaining(s)
	}
	least := min(min(voters, there)-(voters/2+1), judgeAll(s, copies, now, ExpiryTime(healths, now)).tolerance)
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

// SmallCluster is the number of nodes up to which all of them vote.
const SmallCluster = 3

// DesiredVoters is how many nodes should vote: three, or five from seven nodes on.
func DesiredVoters(nodes int) int {
	switch {
	case nodes >= 7:
		return 5
	default:
		return min(nodes, SmallCluster)
	}
}
