package listing

import (
	"context"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// An import ends a loss if it repeats the lost block's imports, which the keys in the sources' IDs show, or if it has the
// lost block's fingerprint. A block that has ended one loss ends no other by its fingerprint.

// findRepeatedImports returns the losses whose sources were all imported again, each with the blocks that have them now.
func (a *tenantAudit) findRepeatedImports(ctx context.Context, losses []catalogue.Loss) map[ulid.ULID][]catalogue.Block {
	repeated := map[ulid.ULID][]catalogue.Block{}
	var known *layout.RecordedBlocks
	for i := range losses {
		l := &losses[i]
		candidates := a.intact(l, func(b *catalogue.Block) bool { return a.mayRepeat(b, l) })
		if len(candidates) == 0 || a.inventory.Uploads == nil {
			continue
		}
		if known == nil {
			records, err := a.inventory.Uploads.Of(ctx, l.Tenant, 0)
			if err != nil { // the next listing reads them again
				return nil
			}
			known = &records
		}
		if blocks := a.repeatsOf(ctx, l, candidates, known); len(blocks) > 0 {
			repeated[l.ID] = blocks
		}
	}
	return repeated
}

// mayRepeat reports whether the catalogue's entries allow that b has a repeated import of a source of l.
func (a *tenantAudit) mayRepeat(b *catalogue.Block, l *catalogue.Loss) bool {
	switch {
	case !l.Imported, !b.Imported, !b.IsLive(), a.isErasedByCopy(b):
		return false
	case l.Compacted:
		return b.Stream == l.Stream && (b.Compacted || liesWithin(b, l))
	}
	return b.Compacted || layout.ImportKeyOf(b.ID) == layout.ImportKeyOf(l.ID)
}

// repeatsOf returns the candidates that replace a lost block, or nil if any of its sources was not imported again.
func (a *tenantAudit) repeatsOf(ctx context.Context, l *catalogue.Loss, candidates []catalogue.Block, known *layout.RecordedBlocks) []catalogue.Block {
	deletions := layout.DeletionsOf(a.tenant)
	holders := map[ulid.ULID]catalogue.Block{}
	byKey := map[string]ulid.ULID{}
	for i := range candidates {
		m, err := a.sourcesOf(ctx, &candidates[i])
		if err != nil { // the next listing reads it again
			return nil
		}
		for _, id := range m.SourceIDs {
			holders[id] = candidates[i]
			if known.Imported[id] && !known.AreUndone(id) && !known.IsRestorable(id, deletions) {
				byKey[layout.ImportKeyOf(id)] = id
			}
		}
	}
	sources := known.SourcesOfLost(&l.Block, func(id ulid.ULID) bool {
		_, isHeld := holders[id]
		return !isHeld && !byKey[layout.ImportKeyOf(id)].IsZero()
	})
	var blocks []catalogue.Block
	isFiltered := false
	mayBeLarger := l.Compacted
	for _, id := range sources {
		again := byKey[layout.ImportKeyOf(id)]
		if !hasBlock(blocks, holders[again].ID) {
			blocks = append(blocks, holders[again])
		}
		isFiltered = isFiltered || len(known.Lost[again]) > 0
		mayBeLarger = mayBeLarger || len(known.Lost[id]) > 0 || holders[again].Compacted
	}
	// A key names the original block and its tombstones. Releases up to 0.8.0 left the tombstones out of the key.
	sum := sumOf(blocks)
	isEqual := sum.samples == l.Samples && !sum.differsFrom(l)
	if isFiltered || isEqual || (mayBeLarger && sum.samples > l.Samples) {
		return blocks
	}
	return nil
}

// isImportedAgain reports whether later imports have the samples of a lost block.
func (a *tenantAudit) isImportedAgain(l *catalogue.Loss) bool {
	if len(a.reimported[l.ID]) > 0 {
		return true
	}
	isNew := func(b *catalogue.Block) bool {
		isUsed := hasBlock(a.used, b.ID) || slices.Contains(l.Used, b.ID)
		return b.Imported && !b.Marked && !isUsed && isNewSince(b, l) && liesWithin(b, l)
	}
	all := a.intact(l, isNew)
	choices := [][]catalogue.Block{all, a.disjoint(l, isNew)}
	for i := range all {
		choices = append(choices, all[i:i+1])
	}
	for _, blocks := range choices {
		sum := sumOf(blocks)
		afterNotice := slices.ContainsFunc(blocks, func(b catalogue.Block) bool { return b.UploadedMs >= l.NoticedMs })
		if afterNotice && sum.isComparable(l) && sum.equals(l) {
			a.used = append(a.used, blocks...)
			return true
		}
	}
	return false
}

// noteUsedImports updates Loss.Used of the losses that remain.
func (a *tenantAudit) noteUsedImports(losses []catalogue.Loss) {
	for i := range losses {
		l := &losses[i]
		used := a.intact(l, func(b *catalogue.Block) bool {
			return !b.Compacted && (hasBlock(a.used, b.ID) || slices.Contains(l.Used, b.ID))
		})
		l.Used = nil
		for _, b := range used {
			l.Used = append(l.Used, b.ID)
		}
	}
}
