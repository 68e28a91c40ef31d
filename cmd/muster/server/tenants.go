package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/tsdb"
)

// tenantChanges translates a control state change for the TSDB. It returns the settings of tenants
// that exist or can be restored, and the keys of permanently deleted tenants.
func tenantChanges(c consensus.Change) (set []tsdb.Settings, gone []tsdb.Key) {
	if c.Keys.AllTenants || c.Keys.Settings || c.Old == nil {
		c.New.WalkTenantsWithData(func(t *clusterpb.Tenant) { set = append(set, settingsOf(c.New, t)) })
		if c.Old != nil {
			c.Old.WalkTenantsWithData(func(t *clusterpb.Tenant) { gone = appendDeleted(gone, c.New, t) })
		}
		return set, gone
	}
	for _, id := range c.Keys.Tenants {
		now := c.New.TenantWithData(id)
		if now != nil {
			set = append(set, settingsOf(c.New, now))
		}
		gone = appendDeleted(gone, c.New, c.Old.TenantWithData(id))
	}
	return set, gone
}

// appendDeleted appends the key of old if that tenant was permanently deleted. A tenant that is
// missing because a recovery lost its creation does not count as deleted, so its directory is kept.
func appendDeleted(gone []tsdb.Key, now *state.State, old *clusterpb.Tenant) []tsdb.Key {
	if old == nil || now.TenantWithData(old.GetId()).GetIncarnation() == old.GetIncarnation() || now.LostHistory(old.GetIncarnation()) {
		return gone
	}
	return append(gone, tsdb.Key{Tenant: old.GetId(), Incarnation: old.GetIncarnation()})
}

// removeDeletedTenants removes the directories of deleted tenants that remained because the node
// was stopped. Directories of tenants that are unknown to the control state are kept.
func (n *Node) removeDeletedTenants() {
	keys, err := n.TSDB.OnDisk()
	if err != nil {
		n.log.Error("failed to list tenant directories for cleanup", "err", err)
		return
	}
	st := n.Cluster.State()
	var dead []tsdb.Key
	for _, k := range keys {
		if st.LostHistory(k.Incarnation) {
			n.log.Warn("tenant was lost in a cluster recovery, its directory is kept but not served", "tenant", k.Tenant, "incarnation", k.Incarnation)
			continue
		}
		gone := st.Tombstone(k.Tenant)
		if st.TenantWithData(k.Tenant).GetIncarnation() == k.Incarnation {
			continue
		}
		if st.Tenant(k.Tenant).GetIncarnation() > k.Incarnation || gone != nil && gone.GetIncarnation() >= k.Incarnation {
			dead = append(dead, k)
		}
	}
	n.TSDB.SetTenants(nil, dead)
}

// confirmTenantLives checks with the leader that a tenant still exists and that its blocks may be
// uploaded, because this node may have missed a deletion.
func (n *Node) confirmTenantLives(ctx context.Context, s ship.Source) error {
	if _, led := n.Cluster.Leader(); !led {
		return fmt.Errorf("check whether the tenant was deleted: %w", consensus.ErrNoLeader)
	}
	if _, err := n.Cluster.Barrier(ctx); err != nil {
		return fmt.Errorf("check whether the tenant was deleted: %w", err)
	}
	st := n.Cluster.State()
	if st.TenantWithData(s.Tenant).GetIncarnation() != s.Incarnation {
		return errors.New("the tenant was deleted")
	}
	// Wait for the purge, or the Thanos Compactor would merge the blocks of the deleted and the
	// re-created tenant.
	if p := st.Purge(s.Tenant); p != nil && p.GetMarkedMs() == 0 && p.GetThrough() < s.Incarnation {
		return errors.New("the blocks of a deleted tenant with the same name must be marked in the bucket first")
	}
	return nil
}

// shippedTenants returns the tenants whose blocks are uploaded, with their external labels. It
// returns nil after startup until a leader has confirmed which tenants still exist. Deleted tenants
// that can still be restored are included. Adopted blocks get the replica label of their original
// node, because they complete that node's replica in the bucket.
func (n *Node) shippedTenants() []ship.Source {
	if !n.StateConfirmed.Load() {
		return nil
	}
	st := n.Cluster.State()
	settings := st.Settings()
	labelsOf := func(key tsdb.Key, node string) labels.Labels {
		return labels.FromStrings(settings.GetTenantLabel(), key.Tenant, settings.GetReplicaLabel(), node)
	}
	adopted := map[tsdb.Key][]ship.AdoptedDir{}
	for _, f := range n.Adopted.FoldersToShip() {
		adopted[f.Key] = append(adopted[f.Key], ship.AdoptedDir{
			Dir: f.Dir, Labels: labelsOf(f.Key, st.StoreByID(f.Store[:]).GetNode()),
			Check: func(ctx context.Context, id ulid.ULID) error { return n.Adopted.CheckBlock(ctx, f, id) },
		})
	}
	var out []ship.Source
	for _, key := range n.TSDB.Keys() {
		if t := st.TenantWithData(key.Tenant); t == nil || t.GetIncarnation() != key.Incarnation {
			continue
		}
		out = append(out, ship.Source{
			Tenant: key.Tenant, Incarnation: key.Incarnation, Dir: n.TSDB.Path(key),
			Labels: labelsOf(key, n.cfg.Name), Adopted: adopted[key],
		})
	}
	return out
}

func settingsOf(st *state.State, t *clusterpb.Tenant) tsdb.Settings {
	c := st.TenantConfig(t)
	s := tsdb.Settings{
		Key:         tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()},
		Retention:   time.Duration(c.Retention) * time.Millisecond,
		ZeroSamples: c.ZeroSamples,
		Exemplars:   c.Limits.Exemplars,
		Deleted:     st.Tenant(t.GetId()) == nil,
	}
	if c.ConfiguredRetention != c.Retention {
		s.RetentionIfFull = time.Duration(c.ConfiguredRetention) * time.Millisecond
	}
	return s
}
