package leader

import (
	"context"
	"maps"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// fitShards gives tenants with automatic shards the number of shards that the members report.
func (l *Term) fitShards(ctx context.Context) error {
	counts := neededShards(l.gather())
	if len(counts) == 0 {
		return nil
	}
	return l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_FitShards{FitShards: &clusterpb.FitShards{Tenants: counts}}})
}

// neededShards returns the highest number of shards that any member reports for each tenant. A member
// that has just received a tenant's slots counts too few series. One report therefore suffices to add
// shards, but a tenant that was switched to automatic shards waits for all responding members.
func neededShards(f *Facts) (counts []*clusterpb.ShardCount) {
	highest, reports, responding := map[string]*clusterpb.ShardCount{}, map[string]int{}, 0
	for _, m := range f.st.Members() {
		c, ok := f.contact(m)
		if !ok || f.now.Sub(c.Heard) > f.timing.Fresh {
			continue
		}
		if responding++; c.Report.GetReplaying() { // the member has not loaded its series yet
			continue
		}
		for _, count := range c.Report.GetNeededShards() {
			if id := count.GetTenant(); f.st.NeedsShards(count) {
				if reports[id]++; count.GetShards() > highest[id].GetShards() {
					highest[id] = count
				}
			}
		}
	}
	healths := sync.OnceValue(f.Healths)
	for _, id := range slices.Sorted(maps.Keys(highest)) {
		if reports[id] < responding && f.st.AwaitsShards(f.st.Tenant(id)) {
			continue
		}
		if count := availableShards(f, highest[id], healths()); f.st.NeedsShards(count) {
			counts = append(counts, count)
		}
	}
	return counts
}

// availableShards lowers a number of shards until it adds no slots that lack a quorum, which would make
// the tenant's writes or queries fail. It keeps the number if they fail already.
func availableShards(f *Facts, needed *clusterpb.ShardCount, healths []*clusterpb.Health) *clusterpb.ShardCount {
	t := f.st.Tenant(needed.GetTenant())
	r, count := f.st.RingByID(t.GetRoute().GetRing()), proto.CloneOf(needed)
	serves := func(shards uint32) bool {
		return health.CanServeTenant(f.st, r, r.Table.For(t.GetId(), int(shards)), healths, f.now.UnixMilli())
	}
	if r != nil && serves(t.GetRoute().GetShards()) {
		for count.Shards > 1 && !serves(count.Shards) {
			count.Shards /= 2
		}
	}
	return count
}
