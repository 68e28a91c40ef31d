package state

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A change of a tenant's shards starts a new route on the same ring. Like after a move to another
// ring, replicas refuse writes that were routed before it, the leader closes the former route, and
// reads and repairs cover both.

// setFirstShards sets the shards of a tenant that is being created.
func (e *edit) setFirstShards(t *clusterpb.Tenant) {
	if n := e.next.shardsSetting(t); n == ShardsAuto {
		t.Route.Shards, t.ShardsFitted = 1, true
	} else {
		t.Route.Shards = uint32(n)
	}
}

// applyShardsSetting returns a copy of the tenant whose route has the number of shards in its settings, or
// t itself if nothing changes. A tenant that is switched to automatic shards keeps its route until
// the members have counted its series.
func (e *edit) applyShardsSetting(t *clusterpb.Tenant) (*clusterpb.Tenant, *clusterpb.Refusal) {
	n := e.next.shardsSetting(t)
	if n == ShardsAuto || !t.GetShardsFitted() && uint32(n) == t.GetRoute().GetShards() {
		return t, nil
	}
	next := e.withShards(t, uint32(n))
	next.ShardsFitted = false
	if len(next.GetPastRoutes()) > max(len(t.GetPastRoutes()), maxPastRoutes) {
		return t, LimitReached("shards", "tenant %s has changed its shards or its ring %d times within its retention, which is the limit", t.GetId(), maxPastRoutes)
	}
	if _, deferred := slices.BinarySearch(e.cmd.GetDeferredShards(), t.GetId()); deferred {
		next = copyOf(t)
		next.ShardsFitted = false
	}
	return next, nil
}

// applyDefaultShards applies a changed default to the tenants without their own shards setting.
func (e *edit) applyDefaultShards() (refusal *clusterpb.Refusal) {
	e.replaceTenants(func(t *clusterpb.Tenant) *clusterpb.Tenant {
		next, r := e.applyShardsSetting(t)
		refusal = cmp.Or(refusal, r)
		if next == t {
			return nil
		}
		return next
	})
	return refusal
}

// withShards returns a copy of the tenant that has n shards from this revision on.
func (e *edit) withShards(t *clusterpb.Tenant, n uint32) *clusterpb.Tenant {
	if n == t.GetRoute().GetShards() {
		return copyOf(t)
	}
	next := e.withRoute(t, t.GetRoute().GetRing())
	next.Route.Shards = n
	return next
}

// fitShards sets the number of shards of tenants with automatic or deferred shards. It ignores outdated
// counts, and keeps the tenants' versions, because their settings do not change.
func fitShards(e *edit, c *clusterpb.FitShards) (uint64, *clusterpb.Refusal) {
	var changed []string
	for _, count := range c.GetTenants() {
		if !e.next.NeedsShards(count) {
			continue
		}
		next := e.withShards(e.next.Tenant(count.GetTenant()), count.GetShards())
		next.ShardsFitted = e.next.shardsSetting(next) == ShardsAuto
		e.next.tenants = insert(e, e.next.tenants, []byte(next.GetId()), kindTenant, next)
		e.changed.touch(next.GetId())
		changed = append(changed, fmt.Sprintf("%s to %s", next.GetId(), ShardsText(int64(count.GetShards()))))
	}
	if len(changed) > 0 {
		e.setEvent("shards changed", "", ShortList(changed))
	}
	return 0, nil
}
