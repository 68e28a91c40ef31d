package tsdb

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/erase"
)

const (
	// erasedCountsName is the file with the numbers of samples that were erased from uploaded blocks. They show whether a
	// second upload is complete. Without the file, the bucket's loss stays reported.
	erasedCountsName = "erased-counts.json"
	// maxErasedCounts keeps the newest counts, which cover about a year of two-hour windows.
	maxErasedCounts = 4096
)

// ErasedCount is a number of samples that were erased from a local block.
type ErasedCount struct {
	Block ulid.ULID `json:"block"`
	erase.Count
}

// ErasedCounts returns the numbers of samples that were erased from a tenant's uploaded blocks.
func (d *DB) ErasedCounts(key Key) (counts []ErasedCount) {
	t, err := d.findAny(key)
	if err != nil || durable.ReadJSON(filepath.Join(t.dir, erasedCountsName), &counts) != nil {
		return nil
	}
	return counts
}

// countErased records the deleted samples of the block in dir, before it is removed. After a crash, the next call
// replaces the block's counts. A failure does not stop the erasure, which may have to free a full disk.
func (j *Erasure) countErased(ctx context.Context, dir string) error {
	t, id := j.t, blockdir.IDOf(dir)
	if !t.d.cfg.uploaded(t.key, id) {
		return nil
	}
	counts, err := erase.CountDeleted(ctx, dir, j.set, t.d.cfg.BlockDuration.Milliseconds())
	if len(counts) > 0 {
		all := slices.DeleteFunc(t.d.ErasedCounts(t.key), func(c ErasedCount) bool { return c.Block == id })
		for _, c := range counts {
			all = append(all, ErasedCount{id, c})
		}
		err = durable.WriteJSON(filepath.Join(t.dir, erasedCountsName), all[max(0, len(all)-maxErasedCounts):])
	}
	if err != nil && ctx.Err() == nil {
		t.d.cfg.Log.Warn("failed to count erased samples", "tenant", t.key.Tenant, "block", id.String(), "err", err)
	}
	return ctx.Err()
}
