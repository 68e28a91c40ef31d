package state

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// The changes that a cluster recovery lost may have put any series on any member, so the epochs of the
// lost time list all members (see ring.Table.Recover). They may also have added members and tenants, or
// lowered a write quorum. Only the returning nodes know that, and each reports it once.

// Unreported returns the stores whose nodes may know of changes that a recovery lost, and how many of
// them must still report until all such changes are known. A cluster of three or more nodes commits
// each change on at least two, so it can do without one report.
func Unreported(l *clusterpb.LostHistory) (stores []*clusterpb.FormerStore, need int) {
	for _, s := range l.GetStores() {
		if s.GetRevision() == 0 {
			stores = append(stores, s)
		}
	}
	if len(l.GetStores()) < 3 {
		return stores, len(stores)
	}
	return stores, max(len(stores)-1, 0)
}

// FormerStore returns a recovery's record of a store, or nil.
func FormerStore(l *clusterpb.LostHistory, number uint32) *clusterpb.FormerStore {
	for _, s := range l.GetStores() {
		if s.GetNumber() == number {
			return s
		}
	}
	return nil
}

// addFormerStore is like FormerStore, but adds a missing record to l.
func addFormerStore(l *clusterpb.LostHistory, number uint32) *clusterpb.FormerStore {
	if FormerStore(l, number) == nil {
		l.Stores = append(l.Stores, &clusterpb.FormerStore{Number: number})
	}
	return FormerStore(l, number)
}

func formerStores(l *clusterpb.LostHistory) (stores []ring.Store) {
	for _, s := range l.GetStores() {
		stores = append(stores, StoreOf(s.GetNumber()))
	}
	return stores
}

// reportFormerState adds a returning node's stores and tenants to the state, and corrects the epochs of
// the lost time.
func reportFormerState(e *edit, c *clusterpb.ReportFormerState) (uint64, *clusterpb.Refusal) {
	all := e.next.cluster.GetLostHistory()
	i := slices.IndexFunc(all, func(l *clusterpb.LostHistory) bool { return l.GetBefore() == c.GetRecovery() && len(l.GetStores()) > 0 })
	reporter := e.next.Holder(StoreOf(c.GetStore()))
	if i < 0 || reporter == nil {
		return 0, NotFound("no recovery at revision %d awaits a report of store %d", c.GetRecovery(), c.GetStore())
	}
	l := copyOf(all[i])
	if r := firstRefusal(recoverStores(e, l, c.GetMembers(), 0), recoverStores(e, l, c.GetDeparted(), l.GetAfter())); r != nil {
		return 0, r
	}
	if s := FormerStore(l, c.GetStore()); s != nil && c.GetLast() {
		s.Reported, s.Revision = true, max(s.GetRevision(), c.GetRevision())
	}
	var recovered []string
	corrections := map[uint64]ring.Correction{}
	for _, former := range c.GetTenants() {
		id := former.GetTenant().GetId()
		if r := firstRefusal(checkTenantID("id", id), checkSpec("", former.GetTenant().GetSpec())); r != nil {
			return 0, r
		}
		if recoverTenant(e, l, former) {
			recovered = append(recovered, id)
		}
		correctTenant(e, l, former, corrections)
		recoverSeriesRetention(e, former.GetTenant())
		recoverSeriesDeletions(e, l, former.GetTenant())
	}
	_, need := Unreported(all[i])
	for _, r := range e.next.AllRings() {
		one := corrections[r.Spec.GetId()]
		one.Stores, one.Restart = formerStores(l), one.Restart || need > 0 || len(recovered) > 0
		if until := min(c.GetWrittenUntilMs(), e.timeMs); until > l.GetTimeMs()+clockSlack {
			one.Until = until
		}
		if table := r.Table.Correct(l.GetBefore(), e.rev, one); table.Sum() != r.Table.Sum() {
			e.setRing(&Ring{Spec: r.Spec, Table: table})
		}
	}
	e.setCluster(func(cl *clusterpb.Cluster) { cl.LostHistory[i] = l })
	e.changed = AllChanged
	if len(recovered) > 0 {
		e.setEvent("tenants recovered", reporter.GetName(), ShortList(recovered))
	}
	return 0, nil
}

// recoverStores adds stores to l. A store that the state does not know is reserved for its node. If
// covered is not 0, the nodes count as having reported that revision.
func recoverStores(e *edit, l *clusterpb.LostHistory, stores []*clusterpb.Store, covered uint64) *clusterpb.Refusal {
	for _, former := range stores {
		if r := firstRefusal(checkBytes("store_id", former.GetId(), storeIDLen), checkName("node", "node name", former.GetNode())); r != nil {
			return r
		}
		if e.next.StoreByID(former.GetId()) == nil {
			e.awaitStore(&clusterpb.Member{Store: e.newStore(former.GetId(), former.GetNode(), 0)})
		}
		s := addFormerStore(l, e.next.StoreByID(former.GetId()).GetNumber())
		s.Revision = max(s.GetRevision(), covered)
	}
	return nil
}

// recoverTenant adds a tenant that was created or undeleted in the lost time, unless its ID has been used
// since. It reports whether it did.
func recoverTenant(e *edit, l *clusterpb.LostHistory, former *clusterpb.FormerTenant) bool {
	t := copyOf(former.GetTenant())
	to, deleted := e.next.RouteOf(t.GetId()), e.next.Tombstone(t.GetId())
	if !former.GetDeleted() && deleted.GetIncarnation() == t.GetIncarnation() && t.GetVersion() > deleted.GetRevision() {
		_, refusal := undeleteTenant(e, &clusterpb.UndeleteTenant{Id: t.GetId()})
		return refusal == nil
	}
	if former.GetDeleted() || t.GetIncarnation() <= l.GetAfter() || e.next.Tenant(t.GetId()) != nil || deleted.GetIncarnation() >= t.GetIncarnation() {
		return false
	}
	if deleted.GetKept() != nil {
		e.beginPurge(deleted.GetTenant(), deleted.GetIncarnation(), nil)
	}
	e.dropTombstone(deleted)
	// Any ring with epochs for the lost time finds the tenant's samples, wherever they were written.
	during := to
	for _, r := range e.next.AllRings() {
		if !existedDuring(during, l) {
			during = r
		}
	}
	t.Route = &clusterpb.Route{Ring: ringID(during), From: t.GetIncarnation(), BeginMs: t.GetCreatedMs(), Shards: t.GetRoute().GetShards()}
	t.Version, t.Windows, t.RulesVersion = e.rev, nil, 0 // nodes do not report rule files
	if during != to {
		t = e.withRoute(t, ringID(to))
	}
	t, _ = e.applyShardsSetting(t)                   // it refuses only a tenant with many past routes
	t.Windows, t.Deletions = e.recordWindows(t), nil // see recoverSeriesDeletions
	if t.GetSpec().GetSeriesRetention() != nil {
		e.delayExpiries(t, &clusterpb.SeriesRetentionChange{Restored: true})
	}
	t.Tokens = slices.DeleteFunc(t.Tokens, func(tok *clusterpb.TenantToken) bool {
		_, taken := e.next.tenantHashes.Get(tok.GetHash())
		return taken
	})
	for _, tok := range t.GetTokens() {
		e.next.tenantHashes, _, _ = e.next.tenantHashes.Insert(bytes.Clone(tok.GetHash()), t.GetId())
	}
	e.setTenant(t)
	return true
}

// restartDeletionDelays keeps the data of deleted tenants and series for another deletion delay, so that a returning
// node can report that they were undeleted.
func restartDeletionDelays(e *edit) {
	restartExpiryDelays(e)
	until := min(e.timeMs+e.next.DeletionDelay(), maxTime)
	e.next.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		if next := withDueDeletions(t, until, func(d *clusterpb.SeriesDeletion) { d.FinalMs = until }); next != nil {
			e.updateTenantWithData(next)
		}
	})
	for _, ts := range e.next.expiredDeletions(until) {
		next := copyOf(ts)
		next.UntilMs = until
		e.next.tombstones = insert(e, e.next.tombstones, []byte(ts.GetTenant()), kindTombstone, next)
	}
}

// existedDuring reports whether a ring, which may be nil, has epochs for the lost time.
func existedDuring(r *Ring, l *clusterpb.LostHistory) bool {
	return r != nil && r.CreatedRevision() < l.GetBefore() && (!r.Deleted() || r.Spec.GetDeleted() > l.GetBefore())
}

// correctTenant records which timestamps a tenant could write and which samples the nodes have deleted
// in the lost time, and adds its write quorum to the correction of its ring. If queries cannot find
// the tenant's samples, it adds the tenant to l instead.
func correctTenant(e *edit, l *clusterpb.LostHistory, former *clusterpb.FormerTenant, corrections map[uint64]ring.Correction) {
	was := former.GetTenant()
	t := e.next.TenantWithData(was.GetId())
	var during *Ring
	for _, r := range append(slices.Clone(t.GetPastRoutes()), t.GetRoute()) {
		if r.GetFrom() < l.GetBefore() {
			during = e.next.RingByID(r.GetRing())
		}
	}
	if same := t.GetIncarnation() == was.GetIncarnation(); !same || !existedDuring(during, l) {
		listed := slices.ContainsFunc(l.GetTenants(), func(lost *clusterpb.LostTenant) bool {
			return lost.GetId() == was.GetId() && lost.GetIncarnation() == was.GetIncarnation()
		})
		if t != nil && !former.GetDeleted() && former.GetQuorum() > 0 && (same || was.GetIncarnation() > l.GetAfter()) {
			if !listed {
				l.Tenants = append(l.Tenants, &clusterpb.LostTenant{Id: was.GetId(), Incarnation: was.GetIncarnation()})
			}
			if next := copyOf(t); addLostWindows(e, l, next, was) {
				e.updateTenantWithData(next)
			}
		}
		return
	}
	one, next := corrections[ringID(during)], copyOf(t)
	if q := int(former.GetQuorum()); q > 0 {
		one.Quorum = min(q, cmp.Or(one.Quorum, q))
	}
	if was.GetDrops() != nil {
		next.Drops = MergeDrops(t.GetDrops(), was.GetDrops())
	}
	next.BucketLosses = MergeBucketLosses(t.GetBucketLosses(), was.GetBucketLosses()...)
	next.ExpiredBeforeMs = max(t.GetExpiredBeforeMs(), was.GetExpiredBeforeMs())
	one.Restart = t.GetVersion() < l.GetBefore() && raiseRetentions(e, next, was.GetSpec()) || one.Restart
	one.Restart = addLostWindows(e, l, next, was) || one.Restart
	corrections[ringID(during)] = one
	e.updateTenantWithData(next)
}

// raiseRetentions gives next the longer retentions of a lost spec, which may be nil, and reports whether
// the local retention changed.
func raiseRetentions(e *edit, next *clusterpb.Tenant, was *clusterpb.TenantSpec) (local bool) {
	is, spec := e.next.TenantConfig(next), cmp.Or(next.Spec, &clusterpb.TenantSpec{})
	if local = was != nil && was.RetentionMs != nil && ShorterRetention(is.ConfiguredRetention, was.GetRetentionMs()); local {
		next.ExpiredBeforeMs = max(next.GetExpiredBeforeMs(), e.next.recordedExpiry(next))
		next.Spec, spec.RetentionMs = spec, new(was.GetRetentionMs())
	}
	if was != nil && was.BucketRetentionMs != nil && ShorterRetention(is.ConfiguredBucketRetention, was.GetBucketRetentionMs()) {
		next.Spec, spec.BucketRetentionMs = spec, new(was.GetBucketRetentionMs())
	}
	return local
}

// addLostWindows adds to next the wider windows that the tenant had in the lost time, and reports whether
// there were any.
func addLostWindows(e *edit, l *clusterpb.LostHistory, next, was *clusterpb.Tenant) (added bool) {
	for _, p := range was.GetWindows() {
		written := ring.Period{Begin: max(p.GetBeginMs(), l.GetSinceMs()), End: cmp.Or(p.GetEndMs(), l.GetTimeMs())}
		known := e.next.ReachOf(next)(written)
		if written.Begin <= written.End && (written.Begin-p.GetPastMs() < known.Begin || written.End+p.GetFutureMs() > known.End) {
			lost := &clusterpb.WindowPeriod{PastMs: p.GetPastMs(), FutureMs: p.GetFutureMs(), BeginMs: written.Begin, EndMs: written.End, Replaced: l.GetBefore()}
			next.Windows, added = joinWindows(slices.Insert(next.Windows, 0, lost)), true
			e.widenWindow(p.GetPastMs())
		}
	}
	return added
}

// expireRecoveries forgets the stores and tenants of the recoveries whose epochs have expired.
func expireRecoveries(e *edit, before int64) {
	for i, l := range e.next.cluster.GetLostHistory() {
		if len(l.GetStores()) > 0 && l.GetTimeMs() < before && !e.next.RetainsForever() {
			e.setCluster(func(c *clusterpb.Cluster) { c.LostHistory[i].Stores, c.LostHistory[i].Tenants = nil, nil })
		}
	}
}
