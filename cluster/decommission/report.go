package decommission

import (
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// KeptStores returns the heartbeat entries for the departed nodes' stores that this node keeps.
func (t *Custodian) KeptStores() []*clusterpb.KeptStore {
	st := t.cfg.State()
	var out []*clusterpb.KeptStore
	for _, s := range t.Answering() {
		seal := t.Sealed(s.Store)
		if seal == nil {
			continue
		}
		kept := &clusterpb.KeptStore{
			Store: uint32(storeNumber(st, s.Store)), Custody: s.Custody, LacksBeforeMs: seal.LacksBefore(),
			ReportsGaps: true,
		}
		if all, own := t.Gaps(s.Store); len(all)+len(own) > 0 {
			// The current time is not needed to filter out expired ranges of lost samples, because
			// retention already removes them from the store's manifest.
			kept.Gaps = ReportGaps(st, time.UnixMilli(0), func(k tsdb.Key) []tsdb.Gap { return slices.Concat(all, own[k]) })
			open := func(g tsdb.Gap) bool { return g.Mint > 0 && !g.Fetched }
			kept.Lossy = slices.ContainsFunc(all, open)
			for k, gaps := range own {
				kept.Lossy = kept.Lossy || st.Tenant(k.Tenant).GetIncarnation() == k.Incarnation && slices.ContainsFunc(gaps, open)
			}
		}
		out = append(out, kept)
	}
	return out
}

// ReportGaps summarizes, for a heartbeat, the time ranges in which a store's tenants may have lost
// samples. It omits ranges for which no node can supply any more of the missing samples.
func ReportGaps(st *state.State, now time.Time, gapsOf func(tsdb.Key) []tsdb.Gap) []*clusterpb.Gap {
	return coverage.Report(st, now.UnixMilli(), func(t *clusterpb.Tenant) (out []coverage.Gap) {
		for _, g := range gapsOf(tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}) {
			out = append(out, coverage.GapOf(read.GapMessage(g), ring.FixedReach(0)))
		}
		return out
	})
}
