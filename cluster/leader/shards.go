package leader

import (
	"context"
	"maps"
	"slices"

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
		responding++
		for _, count := range c.Report.GetNeededShards() {
			if id := count.GetTenant(); f.st.NeedsShards(count) {
				if reports[id]++; count.GetShards() > highest[id].GetShards() {
					highest[id] = count
				}
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(highest)) {
		if reports[id] >= responding || !f.st.AwaitsShards(f.st.Tenant(id)) {
			counts = append(counts, highest[id])
		}
	}
	return counts
}
