package custody

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// tenantBlocks is what a store has of one tenant.
type tenantBlocks struct {
	key    tsdb.Key
	blocks []blockdir.Block
	gaps   []tsdb.Interval
}

// tenantExists reports whether the state has the tenant in this incarnation, or could restore
// it.
func tenantExists(st *state.State, key tsdb.Key) bool {
	t := st.TenantWithData(key.Tenant)
	return t != nil && t.GetIncarnation() == key.Incarnation
}

// cutHeads writes the heads of all tenants into blocks and returns all blocks. Deleted tenants
// are left out: their directories are being removed.
func (l *Evacuator) cutHeads(ctx context.Context, st *state.State) ([]tenantBlocks, error) {
	keys, err := l.cfg.Data.OnDisk()
	if err != nil {
		return nil, err
	}
	keys = slices.DeleteFunc(keys, func(k tsdb.Key) bool { return !tenantExists(st, k) })
	var parts []tenantBlocks
	for i, key := range keys {
		l.setProgress("cutting heads", "tenant %s, %d of %d", key.Tenant, i+1, len(keys))
		p := tenantBlocks{key: key}
		if l.cutTenants[key] {
			p.blocks, err = tsdb.BlocksIn(l.cfg.Data.Path(key))
		} else {
			p.blocks, err = l.cfg.Data.Empty(ctx, key)
		}
		if err != nil {
			return nil, fmt.Errorf("tenant %s: %w", key.Tenant, err)
		}
		l.cutTenants[key] = true
		p.gaps = l.cfg.Data.Status(key).Gaps
		parts = append(parts, p)
	}
	return parts, nil
}

// shipBlocks uploads every block to the bucket, including adopted ones that it lacks, and verifies it there.
// It returns false if there is no bucket.
func (l *Evacuator) shipBlocks(ctx context.Context, parts []tenantBlocks) (bool, error) {
	if l.cfg.Bucket == nil {
		return false, nil
	}
	l.setProgress("shipping", "%d blocks to the bucket", countBlocks(parts))
	failed := l.cfg.Bucket.Ship(ctx)
	open, first := 0, ""
	folders := l.cfg.Adopted.FoldersToShip()
	for _, p := range parts {
		folders = append(folders, adopted.Folder{Key: p.key, Dir: l.cfg.Data.Path(p.key)})
	}
	for _, f := range folders {
		// Listed again: retention may have removed some meanwhile.
		blocks, err := tsdb.BlocksIn(f.Dir)
		if err != nil {
			return false, fmt.Errorf("tenant %s: %w", f.Key.Tenant, err)
		}
		for _, b := range blocks {
			if l.cfg.Bucket.Safe(f.Key, b.ULID) {
				continue
			}
			if open++; first == "" {
				first = fmt.Sprintf("block %s of tenant %s", b.ULID, f.Key.Tenant)
			}
		}
	}
	switch {
	case open > 0 && failed != nil:
		return false, fmt.Errorf("%d blocks are not in the bucket, %s among them: %w", open, first, failed)
	case open > 0:
		return false, fmt.Errorf("%d blocks are not in the bucket, %s among them", open, first)
	}
	return true, nil
}

func countBlocks(parts []tenantBlocks) (n int) {
	for _, p := range parts {
		n += len(p.blocks)
	}
	return n
}

// withinRetention leaves out the blocks that are older than the tenant's retention: no member
// asks for them.
func withinRetention(st *state.State, parts []tenantBlocks, now time.Time) []tenantBlocks {
	var out []tenantBlocks
	for _, p := range parts {
		keep, over := retentionOf(st, p.key, false)
		if over {
			continue
		}
		end := now.Add(-keep).UnixMilli()
		p.blocks = slices.DeleteFunc(slices.Clone(p.blocks), func(b blockdir.Block) bool {
			return keep > 0 && b.MaxTime <= end
		})
		out = append(out, p)
	}
	return out
}
