package prom

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/api/gateway"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// border returns the time from which on the members have all of a tenant's samples in a period.
// They may lack samples that are past the retention, that were dropped for disk space, that only a
// removed node had, or that are older than the tenant or than their own oldest sample.
func (q *query) border(ctx context.Context, t *clusterpb.Tenant, tenant gateway.Tenant, p ring.Period) int64 {
	now := q.api.cfg.Now().UnixMilli()
	recent := now - recentMs
	expired := q.state.ExpiredBefore(t, now)
	border := max(expired, min(t.GetCreatedMs(), recent))
	removedEnd, removedAt := removedUntil(q.state, t, p, now)
	if border = max(border, removedEnd); p.End < border && removedAt < now-gatewayLagMs {
		return border
	}
	blocks := q.api.cfg.Gateway.Blocks(ctx, tenant)
	if removedAt >= now-gatewayLagMs && blocks.All.End < min(p.End, removedAt-lastScrapeMs) {
		q.bucket.warn("removed", "samples may be missing: a removed node that took writes until %s left them in the bucket only, and the Store Gateway may not have loaded its last blocks yet", timeText(removedAt))
	}
	first := p.Begin
	if p.Begin = max(p.Begin, border); p.Begin > p.End || blocks.Known && (blocks.All.Begin > p.End || p.Begin >= recent && !blocks.All.Touches(p)) {
		return border
	}
	oldest := q.oldestSample(ctx, t, p.Begin)
	start := max(t.GetCreatedMs(), q.firstSampleBound(oldest))
	if !blocks.Known || blocks.All.Begin < start {
		border = max(border, min(start, recent))
	}
	if oldest < expired { // recent queries must not need a gateway just because the retention is short
		start = max(t.GetCreatedMs(), oldest)
	}
	// The members still have this cluster's recent blocks, so only other systems' blocks matter.
	// Imported blocks may have the cluster's replica label, but start before the members' samples.
	switch young := (ring.Period{Begin: max(p.Begin, recent), End: min(p.End, start-1)}); {
	case young.Begin > young.End:
	case blocks.All.Begin < oldest && blocks.All.Touches(young):
		border = min(start, blocks.All.End+1)
	case blocks.Foreign.Touches(young):
		border = min(start, blocks.Foreign.End+1)
	case !blocks.Known && first < border: // the read needs the gateways anyway
		border = start
	case !blocks.Known:
		q.bucket.warn("unknown", "imported samples may be missing: the time range starts before the first sample of tenant %s, and a Store Gateway has not responded since this node started", t.GetId())
	}
	return border
}

// firstSampleBound returns a time that is not before the members' first sample, given the oldest
// time that they report. A block of out-of-order samples reports the start of its window.
func (q *query) firstSampleBound(oldest int64) int64 {
	if window := cmp.Or(q.api.cfg.BlockDuration, 2*time.Hour).Milliseconds(); oldest%window == 0 && oldest < coverage.FarTime {
		return oldest + window
	}
	return oldest
}

// inBucketOnly reports whether a removed node's store has left its blocks in the bucket and on no
// member.
func inBucketOnly(st *state.State, s ring.Store) bool {
	store := st.Store(s)
	return store.GetInBucket() && store.GetLost() == 0 && len(store.GetCustodians()) == 0 && st.Holder(s) == nil
}

// removedUntil returns the exclusive end of the times in p for which a read quorum needs a store that
// is in the bucket only, and the latest time at which such a store took writes. Both are
// -coverage.FarTime if there is no such store.
func removedUntil(st *state.State, t *clusterpb.Tenant, p ring.Period, now int64) (end, written int64) {
	end, written = -coverage.FarTime, -coverage.FarTime
	onMember := func(s ring.Store, _ ring.Period) bool {
		return st.Holder(s) != nil || len(st.Store(s).GetCustodians()) > 0
	}
	for _, source := range coverage.Sources(st, t, p, now) {
		if source.Kind != coverage.Epochs {
			continue
		}
		for _, m := range source.Table().Complete(source.Period, st.Reach(), onMember) {
			backfilled := slices.ContainsFunc(m.Span.Targets, func(to ring.Target) bool { return st.Holder(to.Store) != nil })
			if !backfilled && slices.ContainsFunc(m.Silent, func(s ring.Store) bool { return inBucketOnly(st, s) }) {
				end, written = max(end, m.Period.End+1), max(written, min(m.Span.Written.End, now))
			}
		}
	}
	return end, written
}

// oldestSample returns the time of a tenant's oldest sample on any member that responds. If this
// node has a sample at or before enough, it returns that sample's time without a request.
func (q *query) oldestSample(ctx context.Context, t *clusterpb.Tenant, enough int64) int64 {
	own := q.api.cfg.Local.Status(tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}).MinTime
	if own != math.MinInt64 && own <= enough {
		return own
	}
	b := &q.bucket
	b.mu.Lock()
	oldest, known := b.oldest[t.GetId()]
	b.mu.Unlock()
	if known {
		return oldest
	}
	oldest = coverage.FarTime
	for _, resp := range q.inquire(ctx, t, &peerpb.LabelsRequest{MinTime: coverage.FarTime, MaxTime: coverage.FarTime, Name: model.MetricNameLabel}) {
		if resp.OldestMs != nil {
			oldest = min(oldest, resp.GetOldestMs())
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.oldest == nil {
		b.oldest = map[string]int64{}
	}
	b.oldest[t.GetId()] = oldest
	return oldest
}
