package custody

import (
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// KeptStores returns the heartbeat entries for the stores of which this node is the custodian.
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
			// The current time is not needed, because retention already removes expired gaps from
			// the store's seal.
			kept.Gaps = ReportGaps(st, time.UnixMilli(0), func(k tsdb.Key) []tsdb.Interval { return slices.Concat(all, own[k]) })
			open := func(g tsdb.Interval) bool { return g.Mint > 0 && !g.Fetched }
			kept.Lossy = slices.ContainsFunc(all, open)
			for k, gaps := range own {
				kept.Lossy = kept.Lossy || st.Tenant(k.Tenant).GetIncarnation() == k.Incarnation && slices.ContainsFunc(gaps, open)
			}
		}
		out = append(out, kept)
	}
	return out
}

// ReportGaps summarizes the gaps of a store's tenants for a heartbeat. It omits gaps that no node
// can fill any further.
func ReportGaps(st *state.State, now time.Time, gapsOf func(tsdb.Key) []tsdb.Interval) []*clusterpb.Gap {
	return coverage.Report(st, now.UnixMilli(), func(t *clusterpb.Tenant) (out []coverage.Gap) {
		for _, g := range gapsOf(tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}) {
			out = append(out, coverage.GapOf(&peerpb.Interval{
				MinTime: g.Mint, MaxTime: g.Maxt, PowerCut: g.PowerCut, Fetched: g.Fetched, Refetched: g.Refetched, NoticedMs: g.Noticed,
			}, ring.FixedReach(0)))
		}
		return out
	})
}
