package state

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A deleted tenant goes through these states, timed by the command timestamps:
//
//	live ── DeleteTenant ──▶ kept: no reads or writes, but the data stays
//	kept ── UndeleteTenant, or PutTenant with undelete ──▶ live, with the same incarnation
//	kept ── EndDeletionDelays, DeleteTenant with now, or another PutTenant ──▶ gone
//
// Once a tenant is gone, the nodes remove its data and a Purge marks its blocks in the bucket for
// deletion. Cluster versions 1 and 2 have neither the delay nor the purge.

// deleteWithDelay deletes a tenant but keeps its data for the configured deletion delay, unless the
// command's Now field is set.
func deleteWithDelay(e *edit, c *clusterpb.DeleteTenant) (uint64, *clusterpb.Refusal) {
	if r := checkReplicas(c.GetReplicas()); r != nil {
		return 0, r
	}
	if ts := e.next.Tombstone(c.GetId()); ts != nil && c.GetNow() && (ts.GetKept() != nil || len(c.GetReplicas()) > 0) {
		return finishDeletion(e, ts, c)
	}
	t, r := e.tenant("id", c.GetId())
	if r != nil {
		return 0, r
	}
	if r := checkWritesOnlyForItself(e, t); r != nil {
		return 0, r
	}
	delay := e.next.DeletionDelay()
	if c.GetNow() {
		delay = 0
	}
	ts := e.removeTenant(t)
	detail := fmt.Sprintf("incarnation %d", t.GetIncarnation())
	if delay > 0 {
		ts.Kept, ts.UntilMs = t, min(e.timeMs+delay, maxTime)
		ts.Pruned = c.GetPruned()
		detail += ", kept for " + durationText(delay)
	} else {
		e.beginPurge(t.GetId(), t.GetIncarnation(), c.GetReplicas())
	}
	e.next.tombstones = insert(e, e.next.tombstones, []byte(ts.Tenant), kindTombstone, ts)
	e.setEvent("tenant deleted", t.GetId(), detail)
	return 0, nil
}

// removeTenant removes a tenant from the state and returns its tombstone. The tombstone keeps the
// tenant's token hashes, so that requests with those tokens get a "tenant deleted" error.
func (e *edit) removeTenant(t *clusterpb.Tenant) *clusterpb.Tombstone {
	e.next.tenants = remove(e, e.next.tenants, []byte(t.GetId()), kindTenant)
	e.addFieldChanges("tenant", t.GetId(), tenantEventFields(t), nil)
	e.changed.touch(t.GetId())
	ts := &clusterpb.Tombstone{Tenant: t.GetId(), Incarnation: t.GetIncarnation(), Revision: e.rev, TimeMs: e.timeMs}
	for _, tok := range t.GetTokens() {
		ts.TokenHashes = append(ts.TokenHashes, bytes.Clone(tok.GetHash()))
	}
	return ts
}

// finishDeletion stops keeping a deleted tenant's data before the deletion delay has passed, or
// extends the deletion of its blocks in the bucket to more replica labels.
func finishDeletion(e *edit, ts *clusterpb.Tombstone, c *clusterpb.DeleteTenant) (uint64, *clusterpb.Refusal) {
	if r := e.expect("tenant", ts.GetTenant(), 0); r != nil {
		return 0, r
	}
	endDeletionDelay(e, ts)
	e.beginPurge(ts.GetTenant(), ts.GetIncarnation(), c.GetReplicas())
	e.setEvent("deleted tenant let go", ts.GetTenant(), fmt.Sprintf("incarnation %d", ts.GetIncarnation()))
	return 0, nil
}

// endDeletionDelay makes a deletion final. It restarts the tombstone's lifetime, because a member
// that is down may still have the tenant's data.
func endDeletionDelay(e *edit, ts *clusterpb.Tombstone) {
	next := copyOf(ts)
	next.Kept, next.UntilMs = nil, 0
	next.Pruned = false
	next.Revision, next.TimeMs = e.rev, e.timeMs
	e.next.tombstones = insert(e, e.next.tombstones, []byte(ts.GetTenant()), kindTombstone, next)
	e.changed.touch(ts.GetTenant())
}

// endDeletionDelays finalises the deletions and retention changes whose delay has passed, and advances series_retention.
func endDeletionDelays(e *edit) (uint64, *clusterpb.Refusal) {
	endRetentionDelays(e)
	advanceExpiries(e)
	finalizeSeriesDeletions(e)
	var names []string
	for _, ts := range e.next.expiredDeletions(e.timeMs) {
		endDeletionDelay(e, ts)
		e.beginPurge(ts.GetTenant(), ts.GetIncarnation(), nil)
		names = append(names, ts.GetTenant())
	}
	if len(names) > 0 {
		e.setEvent("deleted tenant let go", Truncate(strings.Join(names, ", "), 300), "its delay is over")
	}
	return 0, nil
}

// undeleteTenant restores a deleted tenant with the same samples, rules, tokens, limits and incarnation
// number (the revision of its creation). The tenant is assigned to the ring whose tenant patterns now
// match it.
func undeleteTenant(e *edit, c *clusterpb.UndeleteTenant) (uint64, *clusterpb.Refusal) {
	if r := checkTenantID("id", c.GetId()); r != nil {
		return 0, r
	}
	old, ts := e.next.Tenant(c.GetId()), e.next.Tombstone(c.GetId())
	if r := e.expect("tenant", c.GetId(), old.GetVersion()); r != nil {
		return 0, r
	}
	switch most := e.next.settings.GetMaxTenants(); {
	case old != nil:
		return 0, Refuse(clusterpb.Refusal_EXISTS, "id", "tenant %s is not deleted", c.GetId())
	case ts == nil:
		return 0, NotFound("there is no deleted tenant %s", c.GetId())
	case ts.GetKept() == nil:
		return 0, NotFound("tenant %s was deleted at revision %d, and its data is kept no longer", c.GetId(), ts.GetRevision())
	case int64(e.next.TenantCount()) >= most:
		return 0, LimitReached("id", "there are %d tenants, as many as the setting max_tenants allows", most)
	}
	next := copyOf(ts.GetKept())
	if to := ringID(e.next.RouteOf(c.GetId())); to != next.GetRoute().GetRing() {
		next = e.withRoute(next, to)
	}
	next, r := e.applyShardsSetting(next) // the default may have changed meanwhile
	if r != nil {
		return 0, r
	}
	next.Version = e.rev
	if change := next.GetSeriesRetentionChange(); change != nil { // the status has not warned of a deleted tenant
		e.delayExpiries(next, change)
	}
	// The index of token hashes needs no change: the tombstone had the same tokens.
	e.next.tombstones = remove(e, e.next.tombstones, []byte(c.GetId()), kindTombstone)
	next.Windows = e.recordWindows(next)
	e.setTenant(next)
	e.setEvent("tenant undeleted", next.GetId(), fmt.Sprintf("incarnation %d", next.GetIncarnation()))
	return e.rev, nil
}

// Limits for purges, which mark a deleted tenant's blocks in the bucket for deletion.
const (
	// maxReplicas limits two lists: the replica labels that an operator can give when deleting a tenant,
	// and the reported groups of blocks that stay in the bucket because another system may have uploaded
	// them.
	maxReplicas    = 20
	maxReplicaName = 256
)

// beginPurge schedules a deleted tenant's blocks in the bucket to be marked for deletion. It also
// takes over unfinished work for earlier tenants with the same ID, and drops the tenant's rule files.
func (e *edit) beginPurge(tenant string, through uint64, replicas []string) {
	dropRuleFiles(e, tenant)
	p := &clusterpb.Purge{Tenant: tenant, Through: through, SinceMs: e.timeMs, Replicas: slices.Clone(replicas)}
	if old := e.next.Purge(tenant); old != nil && old.GetMarkedMs() == 0 {
		for _, r := range old.GetReplicas() {
			if !slices.Contains(p.Replicas, r) && len(p.Replicas) < maxReplicas {
				p.Replicas = append(p.Replicas, r)
			}
		}
	}
	e.setPurge(p)
}

func (e *edit) setPurge(p *clusterpb.Purge) {
	e.next.purges = insert(e, e.next.purges, []byte(p.GetTenant()), kindPurge, p)
}

// reportPurge records the progress of marking a deleted tenant's blocks in the bucket for deletion.
func reportPurge(e *edit, c *clusterpb.ReportPurge) (uint64, *clusterpb.Refusal) {
	p := e.next.Purge(c.GetTenant())
	if p.GetThrough() != c.GetThrough() || p == nil {
		return 0, Refuse(clusterpb.Refusal_CONFLICT_VERSION, "through", "tenant %s has no purge through incarnation %d", Quote(c.GetTenant()), c.GetThrough())
	}
	if len(c.GetOthers()) > maxReplicas || slices.ContainsFunc(c.GetOthers(), func(o *clusterpb.OtherBlocks) bool { return len(o.GetReplica()) > maxReplicaName }) {
		return 0, Invalid("others", "more than %d groups of other blocks, or a replica label of more than %d bytes", maxReplicas, maxReplicaName)
	}
	if c.GetOver() {
		e.noteNameInBucket(c)
		e.next.purges = remove(e, e.next.purges, []byte(p.GetTenant()), kindPurge)
	} else {
		next := copyOf(p)
		next.Marked, next.Problem, next.Others = c.GetMarked(), Truncate(c.GetProblem(), maxRefusal), nil
		for _, o := range c.GetOthers() {
			next.Others = append(next.Others, &clusterpb.OtherBlocks{Replica: o.GetReplica(), Blocks: o.GetBlocks()})
		}
		if c.GetDone() && p.GetMarkedMs() == 0 {
			next.MarkedMs = max(e.timeMs, 1)
		}
		e.setPurge(next)
	}
	if c.GetDone() && p.GetMarkedMs() == 0 {
		e.setEvent("blocks marked for deletion", p.GetTenant(), markedText(c))
	}
	return 0, nil
}

// markedText returns the event detail that reports how many of a deleted tenant's blocks were
// marked for deletion.
func markedText(c *clusterpb.ReportPurge) string {
	out := fmt.Sprintf("%d in the bucket", c.GetMarked())
	if len(c.GetOthers()) == 0 {
		return out
	}
	var of []string
	for _, o := range c.GetOthers() {
		of = append(of, fmt.Sprintf("%d of replica %s", o.GetBlocks(), Quote(o.GetReplica())))
	}
	return out + "; left alone, since nothing proves that this cluster uploaded them: " + strings.Join(of, ", ")
}

// checkReplicas validates the replica labels given by an operator.
func checkReplicas(replicas []string) *clusterpb.Refusal {
	if len(replicas) > maxReplicas {
		return Invalid("replicas", "%d replicas: want at most %d", len(replicas), maxReplicas)
	}
	for _, r := range replicas {
		if r == "" || len(r) > maxReplicaName {
			return Invalid("replicas", "replica %s: want a replica label's value, at most %d bytes", Quote(r), maxReplicaName)
		}
	}
	return nil
}
