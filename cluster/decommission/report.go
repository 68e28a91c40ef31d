package decommission

import (
	"time"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// KeptStores returns the heartbeat entries for the departed nodes' stores that this node keeps.
func (c *Custodian) KeptStores() (out []*clusterpb.KeptStore) {
	st := c.cfg.State()
	for _, departed := range st.StoresKeptBy(c.self(st)) {
		k, ok := c.kept(st, departed, tsdb.Key{})
		if !ok || !k.Opened {
			continue
		}
		gaps := ReportGaps(st, c.cfg.Now(), func(key tsdb.Key) []tsdb.Gap {
			ofTenant, _ := c.kept(st, departed, key)
			return ofTenant.Status(tsdb.Status{Gaps: c.cfg.Data.Gaps().Of(key)}).Gaps
		})
		out = append(out, &clusterpb.KeptStore{Store: departed.GetNumber(), Custody: k.Custody, Gaps: gaps, ReportsGaps: true}) // ReportsGaps is a remnant for 0.9.0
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
