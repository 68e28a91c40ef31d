package history

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// InBucketOnly reports whether a removed node's store has left its blocks in the bucket and on no
// member.
func InBucketOnly(st *state.State, s ring.Store) bool {
	store := st.Store(s)
	return store.GetInBucket() && store.GetLost() == 0 && len(store.GetCustodians()) == 0 && st.Holder(s) == nil
}

// removedUntil returns the exclusive end of the times in p for which a read quorum needs a store that
// is in the bucket only, or -coverage.FarTime if there is no such store.
func removedUntil(st *state.State, t *clusterpb.Tenant, p ring.Period, now int64) int64 {
	end := -coverage.FarTime
	onMember := func(s ring.Store, _ ring.Period) bool {
		return st.Holder(s) != nil || len(st.Store(s).GetCustodians()) > 0
	}
	for _, source := range coverage.Sources(st, t, p, now) {
		if source.Kind != coverage.Epochs {
			continue
		}
		for _, m := range source.Table().Complete(source.Period, st.Reach(), onMember) {
			copied := slices.ContainsFunc(m.Span.Targets, func(to ring.Target) bool { return st.Holder(to.Store) != nil })
			if !copied && slices.ContainsFunc(m.Silent, func(s ring.Store) bool { return InBucketOnly(st, s) }) {
				end = max(end, m.Period.End+1)
			}
		}
	}
	return end
}

// acceptedLosses returns the times in p for which an operator has accepted that a store of the tenant
// lost samples.
func acceptedLosses(st *state.State, t *clusterpb.Tenant, p ring.Period) (lost []ring.Period) {
	for _, l := range st.Cluster().GetAcceptedLosses() {
		within, overlaps := coverage.Intersect(p, ring.Period{Begin: l.GetBeginMs(), End: l.GetEndMs()})
		if overlaps && (l.GetTenant() == "" || l.GetTenant() == t.GetId()) && (l.GetRing() == 0 || l.GetStore() == 0 || coverage.Stores(st, t, within)[ring.Store(l.GetStore())]) {
			lost = append(lost, within)
		}
	}
	return lost
}
