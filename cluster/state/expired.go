package state

import (
	"math"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ExpiredBefore returns the time before which nodes may have deleted a tenant's samples, under its
// current or an earlier retention or for disk space, or math.MinInt64 if there is none. It ignores the
// delay of a shortened retention, as a node with a full disk does. Times are Unix milliseconds.
func (s *State) ExpiredBefore(t *clusterpb.Tenant, now int64) int64 {
	before := int64(math.MinInt64)
	if recorded := max(s.recordedExpiry(t), t.GetDrops().GetBeforeMs()); recorded != 0 {
		before = recorded
	}
	if keep := s.TenantConfig(t).ConfiguredRetention; keep > 0 {
		before = max(before, now-keep+min(keep/10, expirySlack))
	}
	return before
}

// expirySlack allows for nodes that delete a block just after the caller has read its clock, or
// before they have applied a raised retention.
const expirySlack = minute

// recordedExpiry returns the time before which an earlier, shorter retention has expired a tenant's
// samples, or 0.
func (s *State) recordedExpiry(t *clusterpb.Tenant) int64 {
	raised := s.cluster.GetDefaultRaise()
	if spec := t.GetSpec(); spec != nil && spec.RetentionMs != nil || t.GetIncarnation() > raised.GetRevision() {
		return t.GetExpiredBeforeMs()
	}
	return max(t.GetExpiredBeforeMs(), raised.GetExpiredBeforeMs())
}

// keepExpiry records in the changed tenant next which samples have expired under the retention of
// old, if the new retention no longer implies it.
func (e *edit) keepExpiry(old, next *clusterpb.Tenant) {
	if !e.next.Supports(featureBucketReads) {
		return
	}
	next.ExpiredBeforeMs = e.next.recordedExpiry(old)
	if ShorterRetention(e.next.TenantConfig(old).ConfiguredRetention, e.next.TenantConfig(next).ConfiguredRetention) {
		next.ExpiredBeforeMs = max(e.next.ExpiredBefore(old, e.timeMs), 0)
	}
}

// keepDefaultExpiry records which samples have expired under the former default retention, if the
// command has raised the default.
func (e *edit) keepDefaultExpiry(was int64) {
	if !e.next.Supports(featureBucketReads) || !ShorterRetention(was, e.next.TenantConfig(nil).ConfiguredRetention) {
		return
	}
	e.setCluster(func(c *clusterpb.Cluster) {
		before := max(c.GetDefaultRaise().GetExpiredBeforeMs(), e.timeMs-was+min(was/10, expirySlack))
		c.DefaultRaise = &clusterpb.RetentionRaise{Revision: e.rev, ExpiredBeforeMs: before}
	})
}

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
		e.updateTenantWithData(next)
	}
	if len(first) > 0 {
		e.setEvent("blocks dropped for disk space", "", ShortList(first))
	}
	return 0, nil
}

// IsNameReused reports whether the bucket may have blocks of a deleted tenant with the ID of t.
func (s *State) IsNameReused(t *clusterpb.Tenant) bool {
	return t.GetNameReused() || s.Purge(t.GetId()) != nil || slices.Contains(s.cluster.GetNamesInBucket(), t.GetId())
}

// maxNamesInBucket limits Cluster.names_in_bucket. The oldest names are dropped.
const maxNamesInBucket = 1000

// noteReusedName marks a new tenant whose ID a deleted tenant had. Call it before the tombstone is
// dropped.
func (e *edit) noteReusedName(t *clusterpb.Tenant) {
	t.NameReused = e.next.Supports(featureBucketReads) && (e.next.Tombstone(t.GetId()) != nil || e.next.IsNameReused(t))
}

// noteNameInBucket remembers the ID of a deleted tenant whose purge ends with blocks left in the
// bucket, because its tombstone expires.
func (e *edit) noteNameInBucket(c *clusterpb.ReportPurge) {
	if !e.next.Supports(featureBucketReads) || len(c.GetOthers()) == 0 {
		return
	}
	e.setCluster(func(cl *clusterpb.Cluster) {
		names := append(slices.DeleteFunc(slices.Clone(cl.GetNamesInBucket()), func(id string) bool { return id == c.GetTenant() }), c.GetTenant())
		cl.NamesInBucket = names[max(len(names)-maxNamesInBucket, 0):]
	})
}
