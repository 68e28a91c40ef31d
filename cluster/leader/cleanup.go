package leader

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// announcements are the newest revisions that the stores have announced: they have no
// write in flight that began before. What was announced once stays true.
func announcements(f *Facts) map[ring.Store]uint64 {
	out := map[ring.Store]uint64{}
	for _, m := range f.st.Members() {
		if c, ok := f.contact(m); ok {
			out[state.StoreOf(m.GetStore())] = c.Report.GetAnnounced()
		}
	}
	return out
}

// closeEpochs closes the past epochs of slots in which no write can begin any more.
func (l *Term) closeEpochs(ctx context.Context) error {
	f := l.gather()
	announced := announcements(f)
	for _, r := range f.st.AllRings() {
		epochs := closableEpochs(f.st, r, announced)
		if len(epochs) == 0 {
			continue
		}
		err := l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_CloseEpochs{
			CloseEpochs: &clusterpb.CloseEpochs{Ring: r.Spec.GetId(), Epochs: epochs},
		}})
		if err != nil {
			return fmt.Errorf("ring %s: %w", r.Spec.GetName(), err)
		}
	}
	return nil
}

// closableEpochs are the ring's open epochs that enough stores have announced the end of.
func closableEpochs(st *state.State, r *state.Ring, announced map[ring.Store]uint64) []*clusterpb.EpochKey {
	var keys []*clusterpb.EpochKey
	for _, epoch := range r.Table.Open() {
		if epoch.Closable(func(s ring.Store) uint64 { return announced[s] }, st.Lost) {
			keys = append(keys, &clusterpb.EpochKey{Slot: uint32(epoch.Slot), To: epoch.To})
		}
	}
	return keys
}

// closeRoutes closes the past routes of tenants on which no write can begin any more. It
// looks at the tenants only while some route may be open.
func (l *Term) closeRoutes(ctx context.Context) error {
	if l.RoutesClosed.Swap(true) { // first: a ring that changes from now on resets it
		return nil
	}
	f := l.gather()
	through, waiting := f.st.ClosableRoutes(announcements(f))
	if waiting || len(through) > 0 {
		l.RoutesClosed.Store(false) // look again
	}
	for id, to := range through {
		err := l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_CloseRoutes{
			CloseRoutes: &clusterpb.CloseRoutes{Ring: id, Through: to},
		}})
		if err != nil {
			return fmt.Errorf("ring %d: %w", id, err)
		}
	}
	return nil
}

// retentionRounds is how many rounds' time passes between two searches for expired retention
// delays. A search walks all tenants, and rounds follow each change.
const retentionRounds = 10

// endDeletions deletes for good the tenants whose deletion was delayed for long enough, and
// lets shorter retentions take effect after the same delay.
func (l *Term) endDeletions(ctx context.Context) error {
	st := l.Raft.State()
	if !st.Supports(state.DelayedDeletion) || !l.clock.IsSure() {
		return nil
	}
	now := l.clock.Now().UnixMilli()
	due := st.HasExpiredDeletion(now)
	if !due && time.Since(l.retentionSearched) >= retentionRounds*l.Timing.Round {
		l.retentionSearched, due = time.Now(), st.HasExpiredRetentionDelay(now)
	}
	if !due {
		return nil
	}
	return l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_EndDeletionDelays{EndDeletionDelays: &clusterpb.EndDeletionDelays{}}})
}

// Expire drops from the control state what nobody needs any more.
func (l *Term) Expire(ctx context.Context) error {
	if !l.clock.IsSure() {
		return nil
	}
	return l.commit(ctx, expireCommand(l.gather(), l.clock.Now().UnixMilli()))
}

func expireCommand(f *Facts, now int64) *clusterpb.Command {
	through := appliedByAll(f)
	return &clusterpb.Command{Change: &clusterpb.Command_Expire{Expire: &clusterpb.Expire{
		TombstonesThrough:  &through,
		EpochsBeforeMs:     max(health.ExpiryTime(f.Healths(), now)-f.st.LongestRetention()-state.Day, 0),
		TombstonesBeforeMs: max(now-30*state.Day, 0),
		// For a day, a caller with an expired token hears that it has expired.
		TokensBeforeMs: max(now-state.Day, 0),
	}}}
}

// appliedByAll is the revision that every member has reported to this leader as
// applied; 0 if one was not heard yet.
func appliedByAll(f *Facts) uint64 {
	least := f.st.Revision()
	for _, m := range f.st.Members() {
		c, _ := f.heard.Of(m)
		least = min(least, c.Report.GetApplied())
	}
	return least
}
