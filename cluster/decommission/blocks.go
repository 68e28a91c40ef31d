package decommission

import (
	"context"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/tsdb"
)

// tenantExists reports whether the tenant that key identifies exists in the control state or can be
// restored. A newer tenant with the same ID does not count.
func tenantExists(st *state.State, key tsdb.Key) bool {
	t := st.TenantWithData(key.Tenant)
	return t != nil && t.GetIncarnation() == key.Incarnation
}

// cutHeads compacts the heads of all tenants into blocks and returns the tenants. It skips
// permanently deleted tenants, whose directories are being removed.
func (l *Evacuator) cutHeads(ctx context.Context, st *state.State) ([]tsdb.Key, error) {
	keys, err := l.cfg.Data.OnDisk()
	if err != nil {
		return nil, err
	}
	keys = slices.DeleteFunc(keys, func(k tsdb.Key) bool { return !tenantExists(st, k) })
	for i, key := range keys {
		if l.cutTenants[key] {
			continue
		}
		l.setProgress("compacting heads", "tenant %s, %d of %d", key.Tenant, i+1, len(keys))
		if _, err := l.cfg.Data.Empty(ctx, key); err != nil {
			return nil, fmt.Errorf("tenant %s: %w", key.Tenant, err)
		}
		l.cutTenants[key] = true
	}
	return keys, nil
}

// shipBlocks uploads and verifies every block that is not in the bucket yet. It returns false if no
// bucket is configured.
func (l *Evacuator) shipBlocks(ctx context.Context, keys []tsdb.Key) (bool, error) {
	if l.cfg.Bucket == nil {
		return false, nil
	}
	l.setProgress("shipping", "the blocks of %s to the bucket", state.Plural(len(keys), "tenant"))
	shipErr := l.cfg.Bucket.Ship(ctx)
	pending, first := 0, ""
	for _, key := range keys {
		blocks, err := tsdb.BlocksIn(l.cfg.Data.Path(key))
		if err != nil {
			return false, fmt.Errorf("tenant %s: %w", key.Tenant, err)
		}
		for _, b := range blocks {
			if l.cfg.Bucket.HasCopy(key, b.ULID) {
				continue
			}
			pending++
			if first == "" {
				first = fmt.Sprintf("block %s of tenant %s", b.ULID, key.Tenant)
			}
		}
	}
	switch {
	case pending > 0 && shipErr != nil:
		return false, fmt.Errorf("%d blocks are not in the bucket, %s among them: %w", pending, first, shipErr)
	case pending > 0:
		return false, fmt.Errorf("%d blocks are not in the bucket, %s among them", pending, first)
	}
	return true, nil
}
