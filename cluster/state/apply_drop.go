package state

import (
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// MergeDrops returns the record of the drops in both a and b. Either may be nil.
func MergeDrops(a, b *clusterpb.Drops) *clusterpb.Drops {
	return &clusterpb.Drops{
		BeforeMs:          max(a.GetBeforeMs(), b.GetBeforeMs()),
		DiscardedBeforeMs: max(a.GetDiscardedBeforeMs(), b.GetDiscardedBeforeMs()),
		EarlyMs:           max(a.GetEarlyMs(), b.GetEarlyMs()),
	}
}

// CoversDrops reports whether the record a includes all drops in b. Either may be nil.
func CoversDrops(a, b *clusterpb.Drops) bool {
	return a.GetBeforeMs() >= b.GetBeforeMs() && a.GetDiscardedBeforeMs() >= b.GetDiscardedBeforeMs() && a.GetEarlyMs() >= b.GetEarlyMs()
}

// dropBlocks records which times of some tenants a node is about to delete for disk space. It ignores
// tenants that no longer exist, and keeps the tenants' versions, because their settings do not change.
// A node at its size limit drops blocks all the time, so only a tenant's first drop within its
// retention is an event.
func dropBlocks(e *edit, c *clusterpb.DropBlocks) (uint64, *clusterpb.Refusal) {
	var first []string
	for _, one := range c.GetTenants() {
		d := one.GetDrops()
		if d.GetBeforeMs() <= 0 || d.GetDiscardedBeforeMs() > d.GetBeforeMs() || max(d.GetBeforeMs(), d.GetEarlyMs()) > maxTime {
			return 0, Invalid("drops", "invalid times for the dropped blocks of tenant %s", Quote(one.GetTenant()))
		}
		old := e.next.TenantWithData(one.GetTenant())
		if old == nil || old.GetIncarnation() != one.GetIncarnation() || CoversDrops(old.GetDrops(), d) {
			continue
		}
		if keep := e.next.TenantConfig(old).Retention; old.GetDrops() == nil || keep > 0 && old.GetDrops().GetBeforeMs() < e.timeMs-keep && d.GetBeforeMs() >= e.timeMs-keep {
			first = append(first, old.GetId())
		}
		next := copyOf(old)
		next.Drops = MergeDrops(old.GetDrops(), d)
		if e.next.Tenant(old.GetId()) != nil {
			e.next.tenants = insert(e, e.next.tenants, []byte(next.GetId()), kindTenant, next)
		} else {
			ts := copyOf(e.next.Tombstone(old.GetId()))
			ts.Kept = next
			e.next.tombstones = insert(e, e.next.tombstones, []byte(ts.GetTenant()), kindTombstone, ts)
		}
		e.changed.touch(next.GetId())
	}
	if len(first) > 0 {
		e.setEvent("blocks dropped for disk space", "", ShortList(first))
	}
	return 0, nil
}
