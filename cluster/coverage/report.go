package coverage

import (
	"cmp"
	"math"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

const (
	// maxReportedGaps is the maximum number of time ranges with missing samples that a heartbeat
	// reports per store.
	maxReportedGaps = 32
	// maxReportedTenants is the maximum number of tenant references in a heartbeat's report of one
	// store's missing samples.
	maxReportedTenants = 128
)

// ShortName returns the 32-bit hash that identifies a tenant in a heartbeat's report of missing
// samples. In the rare case of a collision, each tenant is treated as missing the other's time
// ranges too.
func ShortName(tenant string) uint32 { return uint32(ring.TenantHash(tenant) & math.MaxUint32) }

// Report summarises, for a heartbeat, the time ranges in which a store is missing samples. If there
// are too many, it merges ranges or attributes them to all tenants of a ring, so the summary may
// overstate what is missing but never understates it. Ranges past their retention or at level
// Fetched need no repair, and are omitted once the upload progress has passed them. The gapsOf callback is also called
// for deleted tenants that can be restored.
func Report(st *state.State, now int64, gapsOf func(*clusterpb.Tenant) []Gap) []*clusterpb.Gap {
	return ReportPart(st, now, 1, gapsOf)
}

// ReportPart is like Report, but divides the size limits by the given number, so that several
// summaries fit in one heartbeat.
func ReportPart(st *state.State, now int64, parts int, gapsOf func(*clusterpb.Tenant) []Gap) []*clusterpb.Gap {
	type key struct {
		ring    uint64
		expired bool
		Gap
	}
	var out []*clusterpb.Gap
	known, tenantsOfRing, reach := map[key]*clusterpb.Gap{}, map[uint64]int{}, st.Reach()
	st.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		gaps, retention := gapsOf(t), st.TenantConfig(t).Retention
		for _, id := range ringsOf(t) {
			tenantsOfRing[id]++
			for _, g := range gaps {
				end := reach(g.Period).End
				k := key{id, retention > 0 && end < now-retention, g}
				if (k.expired || g.Level == Fetched) && end < state.UnshippedFrom(st, t, now) {
					continue
				}
				if known[k] == nil {
					known[k] = &clusterpb.Gap{Ring: id, BeginMs: g.Begin, EndMs: g.End, PowerCut: g.Level == Cut, Salvaged: g.Level == Salvaged, Refetched: g.Refetched, NoticedMs: g.Noticed}
					known[k].Expired, known[k].Fetched = k.expired, g.Level == Fetched
					out = append(out, known[k])
				}
				known[k].Tenants = append(known[k].Tenants, ShortName(t.GetId()))
			}
		}
	})
	out = mergeNearest(out, maxReportedGaps/parts)
	for _, g := range out {
		slices.Sort(g.Tenants)
		g.Tenants = slices.Compact(g.Tenants)
		if n := len(g.GetTenants()); n == tenantsOfRing[g.GetRing()] || n > maxReportedTenants/parts/len(out) {
			g.Tenants = nil
		}
	}
	return out
}

// ReportedGap converts a time range that a heartbeat reports as incomplete to a Gap that covers all
// timestamps the missing samples may have.
func ReportedGap(g *clusterpb.Gap, reach ring.Reach) Gap {
	return Gap{reach(PeriodOf(g.GetBeginMs(), g.GetEndMs())), reportedLevel(g), g.GetRefetched(), g.GetNoticedMs(), g.GetBeginMs()}
}

// mergeKey classifies a reported range of missing samples by its cause. Two ranges of one ring may
// be merged only if their keys are equal.
func mergeKey(g *clusterpb.Gap) int {
	key := 2 * int(reportedLevel(g))
	if g.GetRefetched() {
		key = -2
	}
	if g.GetExpired() {
		key++
	}
	return key
}

func reportedLevel(g *clusterpb.Gap) Level {
	switch {
	case g.GetFetched():
		return Fetched
	case g.GetPowerCut():
		return Cut
	case g.GetSalvaged():
		return Salvaged
	default:
		return Damaged
	}
}

// ringsOf returns the IDs of a tenant's current and former rings.
func ringsOf(t *clusterpb.Tenant) []uint64 {
	ids := []uint64{t.GetRoute().GetRing()}
	for _, r := range t.GetPastRoutes() {
		if !slices.Contains(ids, r.GetRing()) {
			ids = append(ids, r.GetRing())
		}
	}
	return ids
}

// mergeNearest sorts the ranges of missing samples. While their number exceeds the limit, it merges
// the closest ranges that have the same ring and cause.
func mergeNearest(gaps []*clusterpb.Gap, limit int) []*clusterpb.Gap {
	slices.SortStableFunc(gaps, func(a, b *clusterpb.Gap) int {
		return cmp.Or(cmp.Compare(a.GetRing(), b.GetRing()), cmp.Compare(mergeKey(a), mergeKey(b)), cmp.Compare(a.GetBeginMs(), b.GetBeginMs()))
	})
	for distance := int64(1); len(gaps) > limit && distance <= 2*FarTime; distance *= 2 {
		merged := gaps[:1]
		for _, g := range gaps[1:] {
			last := merged[len(merged)-1]
			if last.GetRing() != g.GetRing() || mergeKey(last) != mergeKey(g) || g.GetBeginMs()-last.GetEndMs() > distance {
				merged = append(merged, g)
				continue
			}
			last.EndMs, last.Tenants = max(last.GetEndMs(), g.GetEndMs()), append(last.Tenants, g.GetTenants()...)
			last.NoticedMs = max(last.GetNoticedMs(), g.GetNoticedMs())
		}
		gaps = merged
	}
	return gaps
}
