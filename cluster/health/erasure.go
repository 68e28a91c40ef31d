package health

import (
	"bytes"
	"cmp"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ErasureWaitsFor returns one short text for each member that has not erased a final deletion. It returns nil
// for a deletion that is pending, or already recorded as erased on the nodes.
func ErasureWaitsFor(st *state.State, healths []*clusterpb.Health, t *clusterpb.Tenant, d *clusterpb.SeriesDeletion) (waits []string) {
	if d.GetFinal() == 0 || d.GetNodesErasedMs() != 0 {
		return nil
	}
	timeout := ContactTimeout(healths...)
	for _, m := range st.Members() {
		h := Of(healths, m.GetName())
		r, reason := h.GetReport(), ""
		erased := d.GetFinal() <= r.GetErasure().GetThrough() && r.GetClusterIncarnation() == st.Cluster().GetIncarnation() &&
			bytes.Equal(r.GetStoreId(), st.Store(state.StoreOf(m.GetStore())).GetId())
		for _, u := range r.GetErasure().GetUnfinished() {
			if u.GetIncarnation() == t.GetIncarnation() && u.GetFrom() <= d.GetFinal() {
				erased, reason = false, u.GetReason()
			}
		}
		if !HeardWithin(h, timeout) {
			reason = "not responding: start or remove it"
		}
		if !erased {
			waits = append(waits, m.GetName()+": "+cmp.Or(reason, "no progress reported yet"))
		}
	}
	return waits
}
