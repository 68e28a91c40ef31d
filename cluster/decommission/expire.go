package decommission

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// Run calls RemoveExpired periodically until ctx is canceled.
func (t *Custodian) Run(ctx context.Context) error {
	tick := time.NewTicker(t.cfg.Every)
	defer tick.Stop()
	for {
		if err := t.RemoveExpired(ctx); err != nil && ctx.Err() == nil {
			t.log.Warn("failed to remove expired blocks of departed nodes", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// RemoveExpired removes, from the stores that this node keeps for departed nodes, the blocks that
// are older than their tenant's retention and the blocks of deleted tenants. It also removes the
// stores that this node is no longer assigned to keep.
func (t *Custodian) RemoveExpired(ctx context.Context) error {
	if !t.cfg.Current() {
		return nil
	}
	st := t.cfg.State()
	own := storeNumber(st, t.cfg.Store)
	if own == 0 {
		return nil
	}
	var errs []error
	for _, id := range t.StoreIDs() {
		number := storeNumber(st, id)
		if number == 0 {
			continue // never remove a store that is not in the control state
		}
		if _, ok := st.Custody(number, own); !ok {
			errs = append(errs, t.Drop(id))
		}
	}
	full := t.cfg.DiskFull != nil && t.cfg.DiskFull()
	errs = append(errs, t.Expire(func(key tsdb.Key) (time.Duration, bool) { return retentionOf(st, key, full) }))
	for _, s := range st.StoresKeptBy(own) {
		errs = append(errs, t.endCustody(ctx, st, s, own))
	}
	return errors.Join(errs...)
}

// retentionOf returns how long a tenant's blocks are kept (0 means forever), and whether the tenant
// was deleted. Tenants that are not in the control state are kept. On a full disk, a shortened
// retention applies immediately instead of after its usual delay.
func retentionOf(st *state.State, key tsdb.Key, diskFull bool) (keep time.Duration, deleted bool) {
	current, tombstone := st.TenantWithData(key.Tenant), st.Tombstone(key.Tenant)
	switch {
	case current.GetIncarnation() == key.Incarnation && current != nil:
		c := st.TenantConfig(current)
		if diskFull {
			c.Retention = c.ConfiguredRetention
		}
		return time.Duration(c.Retention) * time.Millisecond, false
	case current.GetIncarnation() > key.Incarnation, tombstone != nil && tombstone.GetIncarnation() >= key.Incarnation:
		return 0, true
	default:
		return 0, false
	}
}

// endCustody proposes that this node stop keeping a departed node's store, if the members have
// copied the store or if this node never received it completely.
func (t *Custodian) endCustody(ctx context.Context, st *state.State, s *clusterpb.Store, own ring.Store) error {
	if t.cfg.Propose == nil {
		return nil
	}
	number := ring.Store(s.GetNumber())
	since, _ := st.Custody(number, own)
	if seal := t.Sealed(adopted.StoreID(s.GetId())); seal != nil && seal.Custody == since && len(health.StillNeeded(st, number, t.cfg.Health(), t.cfg.Now().UnixMilli())) > 0 {
		return nil
	}
	return propose(ctx, t.cfg.Propose, st, &clusterpb.Command{Change: &clusterpb.Command_SetCustodians{SetCustodians: &clusterpb.SetCustodians{
		Store: s.GetNumber(), Were: s.GetCustodians(),
		Custodians: slices.DeleteFunc(slices.Clone(s.GetCustodians()), func(n uint32) bool { return n == uint32(own) }),
	}}})
}
