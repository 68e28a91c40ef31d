package leader

import (
	"context"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// confirmErasure records one deletion of series that every member has erased. It scans the tenants only while such
// a deletion may exist.
func (l *Term) confirmErasure(ctx context.Context) error {
	if l.noErasures.Swap(true) { // set the flag before scanning, so that a concurrent change can clear it
		return nil
	}
	f := l.gather()
	change, waiting := erasedDeletion(f.st, f.Healths())
	if waiting {
		l.noErasures.Store(false)
	}
	if change == nil {
		return nil
	}
	return l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_ChangeDeletion{ChangeDeletion: change}})
}

// erasedDeletion returns the change for a deletion that every member has erased, or nil, and whether any final
// deletion is not recorded as erased.
func erasedDeletion(st *state.State, healths []*clusterpb.Health) (change *clusterpb.ChangeDeletion, waiting bool) {
	st.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		for _, d := range t.GetDeletions().GetRecords() {
			if change != nil || d.GetFinal() == 0 || d.GetNodesErasedMs() != 0 {
				continue
			}
			waiting = true
			if len(health.ErasureWaitsFor(st, healths, t, d)) == 0 {
				change = &clusterpb.ChangeDeletion{Tenant: t.GetId(), Id: d.GetId(), Action: clusterpb.ChangeDeletion_NODES_ERASED}
			}
		}
	})
	return change, waiting
}
