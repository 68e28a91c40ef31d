package leader

import (
	"context"
	"maps"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// fitShards gives tenants with automatic shards the number of shards that the members report, and
// applies deferred changes of shards.
func (l *Term) fitShards(ctx context.Context) error {
	counts := neededShards(l.gather())
	if !l.noDeferredShards.Swap(true) { // set the flag before scanning, so that a concurrent change can clear it
		due, found := dueShards(l.gather())
		counts = append(counts, due...)
		if found {
			l.noDeferredShards.Store(false)
		}
	}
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
		if c.Report.GetReplaying() { // the member has not loaded its series yet
			continue
		}
		for _, count := range c.Report.GetNeededShards() {
			if f.st.NeedsShards(count) {
				id := count.GetTenant()
				reports[id]++
				if count.GetShards() > highest[id].GetShards() {
					highest[id] = count
				}
			}
		}
	}
	changes := f.shardChanges(f.st)
	for _, id := range slices.Sorted(maps.Keys(highest)) {
		t, count := f.st.Tenant(id), proto.CloneOf(highest[id])
		if reports[id] < responding && f.st.AwaitsShards(t) {
			continue
		}
		for count.Shards > 1 && changes().Harms(t, t.GetRoute().GetShards(), count.Shards) {
			count.Shards /= 2
		}
		if f.st.NeedsShards(count) {
			counts = append(counts, count)
		}
	}
	return counts
}

// shardChanges returns a function that judges the members' health for st on its first call.
func (f *Facts) shardChanges(st *state.State) func() *health.ShardChanges {
	return sync.OnceValue(func() *health.ShardChanges {
		return health.NewShardChanges(st, f.Healths(), f.now.Add(-f.clockOffset).UnixMilli())
	})
}

// dueShards returns the deferred changes of shards that do no harm now, and whether any change is deferred.
func dueShards(f *Facts) (counts []*clusterpb.ShardCount, found bool) {
	if !f.knowsAll() {
		return nil, true
	}
	changes := f.shardChanges(f.st)
	f.st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		n, deferred := f.st.DeferredShardsOf(t)
		found = found || deferred
		if deferred && !changes().Harms(t, t.GetRoute().GetShards(), uint32(n)) {
			counts = append(counts, &clusterpb.ShardCount{Tenant: t.GetId(), Route: t.GetRoute().GetFrom(), Shards: uint32(n)})
		}
		return true
	})
	return counts, found
}

// deferShards lists in a command the tenants that it would harm by changing their shards now. If the
// cluster version cannot defer the change, it refuses the command.
func deferShards(st *state.State, cmd *clusterpb.Command, gather func() *Facts) *clusterpb.Refusal {
	cmd.DeferredShards = nil
	next, result := st.Apply(st.Revision()+1, &clusterpb.Command{Change: cmd.GetChange()})
	changes := sync.OnceValue(func() *health.ShardChanges { return gather().shardChanges(next)() })
	var harmed []string
	check := func(t *clusterpb.Tenant) bool {
		old := st.TenantWithData(t.GetId())
		from, to := old.GetRoute().GetShards(), t.GetRoute().GetShards()
		if old.GetIncarnation() == t.GetIncarnation() && from != to && changes().Harms(t, from, to) {
			harmed = append(harmed, t.GetId())
		}
		return true
	}
	if result.Changed.AllTenants {
		next.WalkTenants("", check)
	}
	for _, id := range result.Changed.Tenants {
		check(next.Tenant(id))
	}
	slices.Sort(harmed)
	cmd.DeferredShards = slices.Compact(harmed)
	return nil
}
