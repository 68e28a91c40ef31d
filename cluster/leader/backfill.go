package leader

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// The leader delays choosing copy targets (the stores that receive copies of under-replicated
// data) while slots are moving, because the slots' new replicas are the best choice. It waits at
// most longMove, or stalledMove while a member is unresponsive, because the move may need that
// member.
const (
	longMove    = 10 * time.Minute
	stalledMove = 30 * time.Second
	// maxCloseWait is the longest time that choosing copy targets is delayed after a slot move,
	// so that the epochs that the move ended can be closed first.
	maxCloseWait = 3 * time.Second
)

// assignTargets chooses the stores that receive copies of under-replicated past epochs. It
// does not wait until the cluster time is trusted, which takes an hour after a long outage: a wrong
// time can at worst add an unnecessary replica.
func (l *Term) assignTargets(ctx context.Context) error {
	f, now := l.gather(), l.clock.Now().UnixMilli()
	if awaitsJoin(f, now) {
		return nil
	}
	planner, wait := coverage.NewPlanner(f.st, now), longMove
	if slices.ContainsFunc(f.st.Members(), func(m *clusterpb.Member) bool { return !state.IsAway(m) && f.heard.Silent(m, f.now) }) {
		wait = stalledMove
	}
	for _, r := range f.st.AllRings() {
		if awaitsMove(r, now, wait) {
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

// awaitsJoin reports whether choosing the stores that receive copies should wait for a
// joining node, which may replace the node whose replicas are missing. The wait is shorter until
// the joining node has sent its first heartbeat. The now parameter is in Unix milliseconds.
func awaitsJoin(f *Facts, now int64) bool {
	return slices.ContainsFunc(f.st.Members(), func(m *clusterpb.Member) bool {
		wait := longMove
		if f.heard.Silent(m, f.now) {
			wait = stalledMove
		}
		return m.GetState() == clusterpb.MemberState_JOINING && max(now-m.GetChangedMs(), m.GetChangedMs()-now) < wait.Milliseconds()
	})
}

// awaitsMove reports whether choosing the stores that receive copies should wait until a
// ring's slots have finished moving. Otherwise each epoch that ends later would need an assignment of
// its own, which would compare the same samples again. The now parameter is in Unix milliseconds.
func awaitsMove(r *state.Ring, now int64, wait time.Duration) bool {
	if move := r.Spec.GetMove(); state.IsMoveRunning(move) {
		return now-move.GetSinceMs() < wait.Milliseconds()
	}
	return slices.ContainsFunc(r.Table.Open(), func(e ring.Epoch) bool { return max(now-e.End, e.End-now) < maxCloseWait.Milliseconds() })
}
