package rewrite

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
)

// Each step of series_retention covers the whole history. The object
//
//	muster/expired/<cluster>/<tenant>.json
//
// records the blocks that are done, so that later steps do not download them. Its entries are facts about immutable
// blocks, so any node, client or copy of the cluster may overwrite it. A lost entry costs one download of an index.

// expiredBlocks holds, by the hash of a step's selectors and by block, the inclusive time up to which the block has no
// sample of these series.
type expiredBlocks map[uint64]map[ulid.ULID]int64

func (t *tenantRewriter) expiredName() string {
	return listing.ExpiredPrefix + t.of.Target.Cluster + "/" + t.of.Target.Tenant + ".json"
}

// loadExpired reads the record once, if the tenant has expiries. A missing or corrupt record is empty.
func (t *tenantRewriter) loadExpired(ctx context.Context) error {
	if t.expired != nil || !slices.ContainsFunc(t.of.Deletions, layout.Deletion.IsExpiry) {
		return nil
	}
	text, err := bucket.Read(ctx, t.Bucket, t.expiredName())
	if err != nil && !t.Bucket.IsObjNotFoundErr(err) && !bucket.IsUnreadable(err) {
		return fmt.Errorf("read %s: %w", t.expiredName(), err)
	}
	var stored expiredBlocks
	if json.Unmarshal(text, &stored) != nil {
		stored = nil
	}
	t.expired = expiredBlocks{}
	for _, d := range t.of.Deletions {
		if d.IsExpiry() {
			key := layout.HashJSON(d.Selectors)
			t.expired[key] = map[ulid.ULID]int64{}
			maps.Copy(t.expired[key], stored[key])
		}
	}
	t.savedExpired, _ = json.Marshal(t.expired)
	return nil
}

// noteExpired records that a block has no samples of the final expiries, except of those with the given IDs.
func (t *tenantRewriter) noteExpired(b *catalogue.Block, except []uint64) {
	for _, d := range t.of.Deletions.FinalExpiries(b) {
		if !slices.Contains(except, d.ID) && !t.expired.has(d, b) {
			t.expired[layout.HashJSON(d.Selectors)][b.ID] = min(d.EndMs, b.MaxTime-1)
		}
	}
}

func (x expiredBlocks) has(d layout.Deletion, b *catalogue.Block) bool {
	through, known := x[layout.HashJSON(d.Selectors)][b.ID]
	return known && through >= min(d.EndMs, b.MaxTime-1)
}

// saveExpired uploads the record if it has changed. A failure, as in a full bucket, must not stop an erasure.
func (t *tenantRewriter) saveExpired(ctx context.Context) {
	text, _ := json.Marshal(t.expired)
	if t.expired == nil || bytes.Equal(text, t.savedExpired) {
		return
	}
	if err := t.Bucket.Upload(ctx, t.expiredName(), bytes.NewReader(text)); err != nil {
		t.Notef("failed to write %s: %v\n", t.expiredName(), err)
		return
	}
	t.savedExpired = text
}

// forgetDeletedBlocks removes the blocks that the listing lacks from the record.
func (t *tenantEraser) forgetDeletedBlocks() {
	for _, blocks := range t.expired {
		maps.DeleteFunc(blocks, func(id ulid.ULID, _ int64) bool { return !t.inventory.HasMeta(id) })
	}
}

// ignoresExpiries reports whether a block with this obstacle may keep expired samples.
func (o Obstacle) ignoresExpiries() bool {
	return o == BlockMarked || o == BlockIncomplete || o == BlockForeign || o == BlockDownsampled
}

// openExpiries returns the final expiries for which a block must be searched.
func (t *tenantEraser) openExpiries(b *catalogue.Block) layout.Deletions {
	if t.obstacle(*b).ignoresExpiries() {
		return nil
	}
	return slices.DeleteFunc(t.of.Deletions.FinalExpiries(b), func(d layout.Deletion) bool { return t.expired.has(d, b) })
}

// withoutSettledExpiries removes the expiries that do not wait for a block from a result of visit.
func (t *tenantEraser) withoutSettledExpiries(b *catalogue.Block, reason Obstacle, ids []uint64) []uint64 {
	open := t.openExpiries(b)
	return slices.DeleteFunc(ids, func(id uint64) bool {
		return t.of.Deletions.Find(id).IsExpiry() && (reason.ignoresExpiries() || open.Find(id).ID == 0)
	})
}

// countLeftAlone implements Erased.LeftAlone.
func (t *tenantEraser) countLeftAlone(blocks []catalogue.Block) (n int) {
	for _, b := range blocks {
		reason := t.obstacle(b)
		if (reason == BlockForeign || reason == BlockDownsampled) && len(t.of.Deletions.FinalExpiries(&b)) > 0 {
			n++
		}
	}
	return n
}
