package leader

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Assignments wait for a move, whose new replicas are the best targets: for longMove at most, and for
// stalledMove while a member is silent, because the move may need that member.
const (
	longMove    = 10 * time.Minute
	stalledMove = 30 * time.Second
)

// assignTargets gives backfill targets to the closed epochs that lack copies. It does not wait until the
// clock is sure, which takes an hour after a long outage: a wrong time can only add a needless copy.
func (l *Term) assignTargets(ctx context.Context) error {
	f, now := l.gather(), l.clock.Now().UnixMilli()
	// A node that joins may replace the one whose copies are missing.
	joins := func(m *clusterpb.Member) bool {
		return m.GetState() == clusterpb.MemberState_JOINING && now-m.GetChangedMs() < longMove.Milliseconds() && !f.heard.Silent(m, f.now)
	}
	if !f.st.Supports(state.Backfill) || slices.ContainsFunc(f.st.Members(), joins) {
		return nil
	}
	planner, wait := coverage.NewPlanner(f.st, now), longMove
	if slices.ContainsFunc(f.st.Members(), func(m *clusterpb.Member) bool { return !state.IsAway(m) && f.heard.Silent(m, f.now) }) {
		wait = stalledMove
	}
	for _, r := range f.st.AllRings() {
		if move := r.Spec.GetMove(); state.IsMoveRunning(move) && now-move.GetSinceMs() < wait.Milliseconds() {
			continue
		}
		if c := planner.Assign(r); c != nil {
			if err := l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_AssignTargets{AssignTargets: c}}); err != nil {
				return fmt.Errorf("ring %s: %w", r.Spec.GetName(), err)
			}
		}
	}
	return nil
}
