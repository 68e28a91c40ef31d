package state

import (
	"fmt"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/limits"
)

// Limits for the settings of a tenant.
const (
	maxWindow    = 365 * Day
	maxRetention = 100 * 365 * Day
	maxLimit     = int64(1) << 53
	hashLen      = 32
)

// putTenant creates a tenant or replaces its settings.
func putTenant(e *edit, c *clusterpb.PutTenant) (uint64, *clusterpb.Refusal) {
	if r := firstRefusal(checkTenantID("id", c.GetId()), checkSpec("", c.GetSpec()), checkTenantState(c.GetState())); r != nil {
		return 0, r
	}
	if r := checkHALabels("ha", c.GetId(), c.GetSpec().GetHa(), e.next.settings.GetTenantDefaults().GetHa()); r != nil {
		return 0, r
	}
	if c.GetUndelete() {
		return undeleteAndUpdate(e, c)
	}
	old := e.next.Tenant(c.GetId())
	if c.GetAutomatic() && old != nil {
		return old.GetVersion(), nil // a write on another node has already created the tenant
	}
	if r := e.expect("tenant", c.GetId(), old.GetVersion()); r != nil {
		return 0, r
	}
	if old == nil {
		return createTenant(e, c)
	}
	if c.GetState() == clusterpb.TenantState_TENANT_SUSPENDED && old.GetState() != c.GetState() {
		if r := checkWritesOnlyForItself(e, old); r != nil {
			return 0, r
		}
	}
	return replaceTenantSettings(e, old, c)
}

// undeleteAndUpdate restores a deleted tenant and replaces its settings in one step. A shorter
// retention is delayed as it is for a live tenant.
func undeleteAndUpdate(e *edit, c *clusterpb.PutTenant) (uint64, *clusterpb.Refusal) {
	if _, r := undeleteTenant(e, &clusterpb.UndeleteTenant{Id: c.GetId()}); r != nil {
		return 0, r
	}
	t := e.next.Tenant(c.GetId())
	if _, r := replaceTenantSettings(e, t, c); r != nil {
		return 0, r
	}
	e.setEvent("tenant undeleted", t.GetId(), fmt.Sprintf("incarnation %d", t.GetIncarnation()))
	return e.rev, nil
}

func replaceTenantSettings(e *edit, old *clusterpb.Tenant, c *clusterpb.PutTenant) (uint64, *clusterpb.Refusal) {
	next := copyOf(old)
	next.State, next.Spec, next.Version = c.GetState(), copyOf(c.GetSpec()), e.rev
	e.keepExpiry(old, next)
	next.FormerRetention, next.FormerBucketRetention = nil, nil
	was, is := e.next.TenantConfig(old), e.next.TenantConfig(next)
	next.FormerRetention = e.delayRetention(was.local(), is.local(), old.GetFormerRetention(), c.GetNow())
	next.FormerBucketRetention = e.delayRetention(was.bucket(), is.bucket(), old.GetFormerBucketRetention(), c.GetNow())
	if r := e.changeSeriesRetention(old, next); r != nil {
		return 0, r
	}
	next, r := e.applyShardsSetting(next)
	if r != nil {
		return 0, r
	}
	next.Windows = e.recordWindows(next)
	e.setTenant(next)
	e.setEvent("tenant changed", next.GetId(), "")
	return e.rev, nil
}

func createTenant(e *edit, c *clusterpb.PutTenant) (uint64, *clusterpb.Refusal) {
	if r := checkCreation(e, c); r != nil {
		return 0, r
	}
	t := &clusterpb.Tenant{
		Id: c.GetId(), Incarnation: e.rev, Version: e.rev,
		Route: &clusterpb.Route{Ring: ringID(e.next.RouteOf(c.GetId())), From: e.rev, BeginMs: e.timeMs},
	}
	detail := "by its first write"
	if !c.GetAutomatic() {
		t.State, t.Spec = c.GetState(), copyOf(c.GetSpec())
		detail = ""
	}
	if old := e.next.Tombstone(c.GetId()); old.GetKept() != nil {
		e.beginPurge(old.GetTenant(), old.GetIncarnation(), nil)
		detail = fmt.Sprintf("it ends the delay of the deleted one, incarnation %d", old.GetIncarnation())
	}
	e.setFirstShards(t)
	e.startSeriesRetention(t)
	e.noteReusedName(t)
	e.dropTombstone(e.next.Tombstone(c.GetId()))
	t.Windows = e.recordWindows(t)
	e.setTenant(t)
	e.setEvent("tenant created", t.GetId(), detail)
	return e.rev, nil
}

func checkCreation(e *edit, c *clusterpb.PutTenant) *clusterpb.Refusal {
	if c.GetAutomatic() {
		if ts := e.next.Tombstone(c.GetId()); ts != nil {
			return Refuse(clusterpb.Refusal_DELETED, "id", "tenant %s was deleted at revision %d: create it again with `muster tenant create`", c.GetId(), ts.GetRevision())
		}
		if !e.next.settings.GetAutoCreateTenants() {
			return Refuse(clusterpb.Refusal_DENIED, "id", "tenant %s does not exist, and tenants are not created by writing: create it with `muster tenant create`", c.GetId())
		}
	}
	if most := e.next.settings.GetMaxTenants(); int64(e.next.TenantCount()) >= most {
		return LimitReached("id", "there are %d tenants, as many as the setting max_tenants allows", most)
	}
	return nil
}

// deleteTenant deletes a tenant and leaves a tombstone. From cluster version 3 on, the deletion can
// be undone for a while.
func deleteTenant(e *edit, c *clusterpb.DeleteTenant) (uint64, *clusterpb.Refusal) {
	if e.next.Supports(featureDelayedDeletion) {
		return deleteWithDelay(e, c)
	}
	t, r := e.tenant("id", c.GetId())
	if r != nil {
		return 0, r
	}
	ts := e.removeTenant(t)
	dropRuleFiles(e, t.GetId())
	e.next.tombstones = insert(e, e.next.tombstones, []byte(ts.Tenant), kindTombstone, ts)
	e.setEvent("tenant deleted", t.GetId(), fmt.Sprintf("incarnation %d", t.GetIncarnation()))
	return 0, nil
}

// tenant looks up the tenant named in a command and checks its expected version.
func (e *edit) tenant(field, id string) (*clusterpb.Tenant, *clusterpb.Refusal) {
	if r := checkTenantID(field, id); r != nil {
		return nil, r
	}
	t := e.next.Tenant(id)
	if r := e.expect("tenant", id, t.GetVersion()); r != nil {
		return nil, r
	}
	if t == nil {
		return nil, NotFound("there is no tenant %s", id)
	}
	return t, nil
}

// dropTombstone removes a deleted tenant's tombstone and token hashes. It does nothing for nil.
func (e *edit) dropTombstone(ts *clusterpb.Tombstone) {
	if ts == nil {
		return
	}
	for _, hash := range ts.GetTokenHashes() {
		e.next.tenantHashes, _, _ = e.next.tenantHashes.Delete(hash)
	}
	e.next.tombstones = remove(e, e.next.tombstones, []byte(ts.GetTenant()), kindTombstone)
}

// setTenant stores a tenant that this command has changed.
func (e *edit) setTenant(t *clusterpb.Tenant) {
	t.ChangedMs, t.ChangedBy = e.timeMs, e.requester()
	if t.GetIncarnation() == e.rev {
		t.CreatedMs, t.CreatedBy = t.GetChangedMs(), t.GetChangedBy()
	}
	t.Fsync = fsyncOf(e, t)
	e.addFieldChanges("tenant", t.GetId(), tenantEventFields(e.next.Tenant(t.GetId())), tenantEventFields(t))
	e.next.tenants = insert(e, e.next.tenants, []byte(t.GetId()), kindTenant, t)
	e.changed.touch(t.GetId())
}

// updateTenantWithData replaces a live or restorable tenant whose settings have not changed.
func (e *edit) updateTenantWithData(next *clusterpb.Tenant) {
	if e.next.Tenant(next.GetId()) != nil {
		e.next.tenants = insert(e, e.next.tenants, []byte(next.GetId()), kindTenant, next)
	} else {
		ts := copyOf(e.next.Tombstone(next.GetId()))
		ts.Kept = next
		e.next.tombstones = insert(e, e.next.tombstones, []byte(ts.GetTenant()), kindTombstone, ts)
	}
	e.changed.touch(next.GetId())
}

// replaceTenants replaces each tenant with the result of f, unless that is nil, in a single tree
// transaction. It returns the number of replaced tenants.
func (e *edit) replaceTenants(f func(*clusterpb.Tenant) *clusterpb.Tenant) int {
	tenants := e.next.tenants.Txn()
	var replaced []string
	e.next.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if next := f(t); next != nil {
			subtractHash(e, kindTenant, t)
			addHash(e, kindTenant, next)
			tenants.Insert([]byte(t.GetId()), next)
			replaced = append(replaced, t.GetId())
		}
		return true
	})
	e.next.tenants = tenants.CommitOnly()
	e.changed.touch(replaced...)
	return len(replaced)
}

// fsyncOf returns the record that matches a tenant's durability setting. A new tenant needs no
// confirmation, because no member can have stored its samples without the setting.
func fsyncOf(e *edit, t *clusterpb.Tenant) *clusterpb.Fsync {
	switch {
	case e.next.TenantConfig(t).Durability != DurabilityFsync:
		return nil
	case t.GetFsync() != nil:
		return t.GetFsync()
	case t.GetIncarnation() == e.rev:
		return &clusterpb.Fsync{Revision: e.rev, Confirmed: e.rev, SinceMs: e.timeMs}
	}
	return &clusterpb.Fsync{Revision: e.rev}
}

// applyDefaultDurability applies a changed default to the tenants without their own setting.
func applyDefaultDurability(e *edit) {
	e.replaceTenants(func(t *clusterpb.Tenant) (next *clusterpb.Tenant) {
		if f := fsyncOf(e, t); f != t.GetFsync() {
			next = copyOf(t)
			next.Fsync = f
		}
		return next
	})
}

// confirmFsync records the time from which all members fsync the tenants' samples. It keeps the
// tenants' versions, because their settings do not change.
func confirmFsync(e *edit, c *clusterpb.ConfirmFsync) (uint64, *clusterpb.Refusal) {
	e.replaceTenants(func(t *clusterpb.Tenant) (next *clusterpb.Tenant) {
		if CanConfirmFsync(&e.next, t, c.GetThrough()) {
			next = copyOf(t)
			next.Fsync.Confirmed, next.Fsync.SinceMs = e.rev, e.timeMs
		}
		return next
	})
	return 0, nil
}

func checkTenantState(s clusterpb.TenantState) *clusterpb.Refusal {
	if s == clusterpb.TenantState_TENANT_ACTIVE || s == clusterpb.TenantState_TENANT_SUSPENDED {
		return nil
	}
	return Invalid("state", "state %d: want active or suspended", s)
}

// specField is a numeric tenant setting, with its name in the admin API and its maximum.
type specField struct {
	name  string
	value *int64
	most  int64
}

func specFields(s *clusterpb.TenantSpec) []specField {
	if s == nil {
		s = &clusterpb.TenantSpec{}
	}
	all := []specField{
		{"retention", s.RetentionMs, maxRetention},
		{"bucket_retention", s.BucketRetentionMs, maxRetention},
		{"out_of_order_window", s.OutOfOrderWindowMs, maxWindow},
		{"future_window", s.FutureWindowMs, maxWindow},
	}
	for _, f := range limits.Fields(s.GetLimits()) {
		all = append(all, specField{"limits." + f.Name, f.Value, maxLimit})
	}
	return all
}

// checkSpec validates the tenant settings that are set. prefix is prepended to field names in
// refusals.
func checkSpec(prefix string, s *clusterpb.TenantSpec) *clusterpb.Refusal {
	for _, f := range specFields(s) {
		switch {
		case f.value == nil:
		case *f.value < 0:
			return Invalid(prefix+f.name, "%s%s is negative", prefix, f.name)
		case *f.value > f.most:
			return Invalid(prefix+f.name, "%s%s is beyond what is possible, %d", prefix, f.name, f.most)
		}
	}
	if starts := s.GetStartTimestamps(); StartTimestampsText(starts) == "" {
		return Invalid(prefix+"start_timestamps", "%sstart_timestamps %d: want %s or %s", prefix, starts, StartTimestampsIgnore, StartTimestampsZeroSamples)
	}
	if d := s.GetDurability(); s != nil && s.Durability != nil && d != DurabilityWrite && d != DurabilityFsync {
		return Invalid(prefix+"durability", "%sdurability %s: want %s or %s", prefix, Quote(d), DurabilityWrite, DurabilityFsync)
	}
	if r := checkSeriesPerMetric(prefix, s.GetSeriesPerMetric()); r != nil {
		return r
	}
	return firstRefusal(CheckRelabel(prefix, s.GetRelabel()), checkHA(prefix+"ha.", s.GetHa()), checkShards(prefix, s), checkOTLP(prefix, s.GetOtlp()),
		checkRuleOptions(prefix+"rules.", s.GetRules()), checkSeriesRetention(prefix, s.GetSeriesRetention()))
}
