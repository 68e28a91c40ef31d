package custody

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

// Run calls RemoveExpired regularly until ctx ends.
func (t *Custodian) Run(ctx context.Context) error {
	tick := time.NewTicker(t.cfg.Every)
	defer tick.Stop()
	for {
		if err := t.RemoveExpired(ctx); err != nil && ctx.Err() == nil {
			t.log.Warn("removing expired blocks of departed nodes failed", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// RemoveExpired removes blocks that are older than their tenant's retention, blocks of deleted tenants,
// and stores that this node is no longer a custodian of.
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
		of := storeNumber(st, id)
		if of == 0 {
			continue // unknown stores are not removed
		}
		if _, ok := st.Custody(of, own); !ok {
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

// retentionOf returns how long a tenant's blocks are kept (0: for ever), and whether the
// tenant was deleted. Tenants that the state does not know are kept. On a full disk a
// shorter retention applies without its delay.
func retentionOf(st *state.State, key tsdb.Key, diskFull bool) (keep time.Duration, over bool) {
	now, dead := st.TenantWithData(key.Tenant), st.Tombstone(key.Tenant)
	switch {
	case now.GetIncarnation() == key.Incarnation && now != nil:
		c := st.TenantConfig(now)
		if diskFull {
			c.Retention = c.ConfiguredRetention
		}
		return time.Duration(c.Retention) * time.Millisecond, false
	case now.GetIncarnation() > key.Incarnation, dead != nil && dead.GetIncarnation() >= key.Incarnation:
		return 0, true
	default:
		return 0, false
	}
}

// endCustody gives up a store that the members have backfilled, or that this node never received whole.
func (t *Custodian) endCustody(ctx context.Context, st *state.State, s *clusterpb.Store, own ring.Store) error {
	if t.cfg.Propose == nil || !st.Supports(state.Backfill) {
		return nil
	}
	of := ring.Store(s.GetNumber())
	since, _ := st.Custody(of, own)
	if seal := t.Sealed(adopted.StoreID(s.GetId())); seal != nil && seal.Custody == since && len(health.StillNeeded(st, of, t.cfg.Health(), t.cfg.Now().UnixMilli())) > 0 {
		return nil
	}
	return propose(ctx, t.cfg.Propose, st, &clusterpb.Command{Change: &clusterpb.Command_SetCustodians{SetCustodians: &clusterpb.SetCustodians{
		Store: s.GetNumber(), Were: s.GetCustodians(),
		Custodians: slices.DeleteFunc(slices.Clone(s.GetCustodians()), func(n uint32) bool { return n == uint32(own) }),
	}}})
}
