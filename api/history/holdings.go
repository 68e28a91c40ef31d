package history

import (
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
)

// Holdings describes the uploaded samples that the members lack, regardless of the retention.
type Holdings interface {
	// ExpiredBefore returns the exclusive end of a tenant's blocks that members have deleted, or math.MinInt64.
	ExpiredBefore(tsdb.Key) int64
	// Missed reports whether a source of a block may come from another instance of the cluster, or from after the
	// backups from which the members were restored.
	Missed(*catalogue.Block) bool
}

// applyHoldings corrects the assumption that the members have all samples within the retention.
func (p *Plan) applyHoldings(h Holdings) {
	if h == nil {
		return
	}
	if end := h.ExpiredBefore(tsdb.Key{Tenant: p.Tenant.ID, Incarnation: p.Tenant.incarnation}); end > p.Border {
		p.Border = end
		p.removed = end
	}
	p.missed = h.Missed
}

// MayNeedBucket reports whether a node without a catalogue must assume that a read needs blocks from the bucket.
func MayNeedBucket(st *state.State, t *clusterpb.Tenant, period ring.Period, now int64) bool {
	return state.HistoryOf(st.Settings()) != state.HistoryOff && period.Begin < max(st.ExpiredBefore(t, now), now-recentMs)
}
