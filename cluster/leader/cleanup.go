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

// announcements returns, for each store, the control state revision that its node's heartbeat
// reports as in use. A node reports a revision only once it has no writes in flight that started
// under an older revision, so even an old report stays true.
func announcements(f *Facts) map[ring.Store]uint64 {
	out := map[ring.Store]uint64{}
	for _, m := range f.st.Members() {
		if c, ok := f.contact(m); ok {
			out[state.StoreOf(m.GetStore())] = c.Report.GetAnnounced()
		}
	}
	return out
}

// closeEpochs closes the slots' past epochs in which no new write can start.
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

// closableEpochs returns the ring's past epochs that can be marked as closed to writes, because
// enough of their stores have reported that they use a later revision of the control state.
func closableEpochs(st *state.State, r *state.Ring, announced map[ring.Store]uint64) []*clusterpb.EpochKey {
	var keys []*clusterpb.EpochKey
	for _, epoch := range r.Table.Open() {
		if epoch.Closable(func(s ring.Store) uint64 { return announced[s] }, st.Lost) {
			keys = append(keys, &clusterpb.EpochKey{Slot: uint32(epoch.Slot), To: epoch.To})
		}
	}
	return keys
}

// closeRoutes marks tenants' assignments to former rings (routes) as closed once no new write can
// start under them. It scans the tenants only while such an assignment may still be open.
func (l *Term) closeRoutes(ctx context.Context) error {
	if l.RoutesClosed.Swap(true) { // set the flag before scanning, so that a concurrent ring change can clear it
		return nil
	}
	f := l.gather()
	through, waiting := f.st.ClosableRoutes(announcements(f))
	if waiting || len(through) > 0 {
		l.RoutesClosed.Store(false) // some assignments to former rings may stay open, so scan the tenants again in the next round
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

// retentionRounds is how many intervals of the leader's task loop pass between scans for shortened
// retentions that are due to take effect. A scan visits all tenants, so it is too expensive to run
// after every state change, as the other tasks do.
const retentionRounds = 10

// endDeletions permanently deletes tenants whose deletion delay has passed, applies shortened
// retentions after the same delay, and advances series_retention.
func (l *Term) endDeletions(ctx context.Context) error {
	if !l.clock.IsSure() {
		return nil
	}
	changed := l.seriesRetentionChanged.Swap(false) // before the state is read, so that a concurrent change sets it again
	st := l.Raft.State()
	now := l.clock.Now().UnixMilli()
	due := st.HasExpiredDeletion(now)
	if !due && (changed || time.Since(l.retentionSearched) >= retentionRounds*l.Timing.Round) {
		l.retentionSearched = time.Now()
		due = st.HasExpiredRetentionDelay(now) || state.HasDueSeriesDeletion(st, now) || st.HasDueExpiry(now)
	}
	if !due {
		return nil
	}
	return l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_EndDeletionDelays{EndDeletionDelays: &clusterpb.EndDeletionDelays{}}})
}

// maxLossTenants limits the size of a RecordUploads command.
const maxLossTenants = 2000

// Expire drops expired tombstones, epochs and tokens from the control state. It first records the losses
// that these epochs show.
func (l *Term) Expire(ctx context.Context) error {
	if !l.clock.IsSure() {
		return nil
	}
	f, now := l.gather(), l.clock.Now().UnixMilli()
	expire := expireCommand(f, now)
	for rest := health.Uploads(f.st, f.Healths(), now, expire.GetExpire().GetEpochsBeforeMs()); rest != nil; {
		uploads := rest
		if len(rest.GetTenants()) > maxLossTenants {
			uploads, rest.Tenants = &clusterpb.RecordUploads{Tenants: rest.Tenants[:maxLossTenants]}, rest.Tenants[maxLossTenants:]
		} else {
			rest = nil
		}
		if err := l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_RecordUploads{RecordUploads: uploads}}); err != nil {
			return err
		}
	}
	return l.commit(ctx, expire)
}

func expireCommand(f *Facts, now int64) *clusterpb.Command {
	through := appliedByAll(f)
	return &clusterpb.Command{Change: &clusterpb.Command_Expire{Expire: &clusterpb.Expire{
		TombstonesThrough:  &through,
		EpochsBeforeMs:     max(health.ExpiryTime(f.Healths(), now)-f.st.LongestRetention()-state.Day, 0),
		TombstonesBeforeMs: max(now-30*state.Day, 0),
		// Keep expired tokens for a day, so that their users get a "token expired" error.
		TokensBeforeMs: max(now-state.Day, 0),
	}}}
}

// appliedByAll returns the lowest revision that the members have reported to this leader as
// applied, or 0 if any member has not reported yet.
func appliedByAll(f *Facts) uint64 {
	least := f.st.Revision()
	for _, m := range f.st.Members() {
		c, _ := f.heard.Of(m)
		least = min(least, c.Report.GetApplied())
	}
	return least
}
