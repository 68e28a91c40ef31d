package tenantdata

import (
	"log/slog"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// Changes converts a control state change into updates for the TSDB. It returns the settings of
// tenants that exist or can be restored, and the keys of permanently deleted tenants.
func Changes(c consensus.Change) (set []tsdb.Settings, gone []tsdb.Key) {
	if c.Keys.AllTenants || c.Keys.Settings || c.Old == nil {
		c.New.WalkTenantsWithData(func(t *clusterpb.Tenant) {
			s := settingsOf(c.New, t)
			s.Restored = c.Old != nil && c.Old.TenantWithData(t.GetId()).GetIncarnation() > t.GetIncarnation()
			set = append(set, s)
		})
		if c.Old != nil {
			c.Old.WalkTenantsWithData(func(t *clusterpb.Tenant) { gone = appendDeleted(gone, c, t) })
		}
		return set, gone
	}
	for _, id := range c.Keys.Tenants {
		now := c.New.TenantWithData(id)
		if now != nil {
			set = append(set, settingsOf(c.New, now))
		}
		gone = appendDeleted(gone, c, c.Old.TenantWithData(id))
	}
	return set, gone
}

// appendDeleted appends the TSDB key of a tenant from the previous control state if the tenant has
// been permanently deleted. A tenant that is missing because a cluster recovery lost the record of
// its creation does not count as deleted, so its directory is kept until a tenant with its ID is deleted.
func appendDeleted(gone []tsdb.Key, c consensus.Change, old *clusterpb.Tenant) []tsdb.Key {
	if old == nil || c.New.TenantWithData(old.GetId()).GetIncarnation() == old.GetIncarnation() ||
		c.New.LostHistory(old.GetIncarnation()) && !c.Old.LostHistory(old.GetIncarnation()) {
		return gone
	}
	for _, l := range c.New.Cluster().GetLostHistory() {
		for _, lost := range l.GetTenants() {
			if lost.GetId() == old.GetId() && lost.GetIncarnation() < old.GetIncarnation() {
				gone = append(gone, tsdb.Key{Tenant: lost.GetId(), Incarnation: lost.GetIncarnation()})
			}
		}
	}
	return append(gone, tsdb.Key{Tenant: old.GetId(), Incarnation: old.GetIncarnation()})
}

// Directories is the part of tsdb.DB that RemoveDeleted uses.
type Directories interface {
	OnDisk() ([]tsdb.Key, error)
	SetTenants(set []tsdb.Settings, gone []tsdb.Key)
}

// RemoveDeleted removes the directories of tenants that were deleted while this node was stopped.
// Directories of tenants that are unknown to the control state are kept.
func RemoveDeleted(db Directories, current func() *state.State, log *slog.Logger) {
	keys, err := db.OnDisk()
	if err != nil {
		log.Error("failed to list tenant directories for cleanup", "err", err)
		return
	}
	st := current()
	var dead []tsdb.Key
	for _, k := range keys {
		gone := st.Tombstone(k.Tenant)
		switch deleted := gone != nil && gone.GetIncarnation() >= k.Incarnation; {
		case st.TenantWithData(k.Tenant).GetIncarnation() == k.Incarnation:
		case st.LostHistory(k.Incarnation) && (!deleted || gone.GetKept() != nil):
			log.Warn("tenant was lost in a cluster recovery, its directory is kept but not served", "tenant", k.Tenant, "incarnation", k.Incarnation)
		case deleted || st.Tenant(k.Tenant).GetIncarnation() > k.Incarnation:
			dead = append(dead, k)
		}
	}
	db.SetTenants(nil, dead)
}

func settingsOf(st *state.State, t *clusterpb.Tenant) tsdb.Settings {
	c := st.TenantConfig(t)
	s := tsdb.Settings{
		Key:         tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()},
		Retention:   time.Duration(c.Retention) * time.Millisecond,
		ZeroSamples: c.ZeroSamples,
		Fsync:       t.GetFsync() != nil,
		Exemplars:   c.Limits.Exemplars,
		Deleted:     st.Tenant(t.GetId()) == nil,
	}
	if c.ConfiguredRetention != c.Retention {
		s.RetentionIfFull = time.Duration(c.ConfiguredRetention) * time.Millisecond
	}
	return s
}
