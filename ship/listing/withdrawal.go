package listing

import (
	"context"
	"errors"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// withdrawMarks removes the marks whose reason has ended. A block whose mark has to stay becomes Orphaned.
//
// No deleted series returns: a deletion filters all reads until it is erased, and it is not erased while even a marked
// block has its samples.
func (a *tenantAudit) withdrawMarks(ctx context.Context) error {
	for i := range a.blocks {
		b := &a.blocks[i]
		needed, err := a.isMarkObsolete(ctx, b)
		if err != nil {
			return err
		}
		if !needed {
			continue
		}
		if err := a.withdraw(ctx, b); err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			b.Orphaned = b.Marked
			b.MarkDenied = errors.Is(err, layout.ErrMarkDenied)
			a.Log.Warn("failed to withdraw a deletion mark", "tenant", b.Tenant, "block", b.ID.String(), "err", err)
		}
	}
	return nil
}

// isMarkObsolete reports whether the reason for a block's mark has ended.
func (a *tenantAudit) isMarkObsolete(ctx context.Context, b *catalogue.Block) (bool, error) {
	switch {
	case a.listed.IsCopy(b.Mark.Author):
		return b.Mark.Author <= a.State.Cluster().GetBucketClaim().GetTakenMs(), nil
	case !b.Marked || !a.isWanted(b):
		return false, nil
	case b.Mark.Reason == catalogue.Expired:
		return true, nil
	case !a.inventory.listed[b.ID].hasMeta:
		return false, nil
	case b.Mark.Unproven && b.Owner != 0 && b.Resolution == 0:
	case b.Mark.Replacement.IsZero():
		return false, nil
	case a.inventory.listed[b.Mark.Replacement].hasMeta: // even if it is damaged, a Thanos Compactor would mark the inputs again
		return false, nil
	}
	inner, err := a.sourcesOf(ctx, b)
	if err != nil || inner.Sources == 0 {
		return false, err
	}
	replaced, err := a.hasReplacement(ctx, b, func(outer catalogue.Meta) bool { return outer.Contains(inner) })
	if replaced { // from now on, the catalogue misses the replacement itself
		b.Mark.Unproven = false
	}
	return !replaced, err
}

func (a *tenantAudit) withdraw(ctx context.Context, b *catalogue.Block) error {
	undone, err := a.isUndone(ctx, b)
	if err != nil {
		return err
	}
	damage, err := a.damageOf(ctx, b)
	if err != nil {
		return err
	}
	reason := b.Mark.Reason
	ofFormerTenant := b.Owner != a.tenant.GetIncarnation() && b.Mark.ModifiedMs < a.tenant.GetCreatedMs()
	switch {
	case !b.Marked: // a copy's mark
	case undone, (damage != "" || ofFormerTenant) && reason == catalogue.Expired:
		b.Mark = catalogue.Mark{ModifiedMs: b.Mark.ModifiedMs} // lets the sweep delete the block
		return nil
	case damage != "", reason != catalogue.Expired && reason != catalogue.Merged:
		b.Orphaned = true
		return nil
	}
	p := a.inventory.Marker
	if err := p.Marker().Withdraw(ctx, b); err != nil {
		return err
	}
	a.Log.Info("withdrew a deletion mark", "tenant", b.Tenant, "block", b.ID.String(), "reason", reason)
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.checked, b.ID)
	return nil
}

// releaseOrphans gives a new mark to the orphaned blocks whose samples were uploaded again, so that a sweep no longer
// waits for their lost replacement. It reports whether that has succeeded. A loss ends only afterwards, so the listing
// after a crash repeats the step.
func (a *tenantAudit) releaseOrphans(ctx context.Context, isUploadedAgain func(*catalogue.Block) bool) bool {
	for i := range a.blocks {
		b := &a.blocks[i]
		if !b.Orphaned || b.Mark.Replacement.IsZero() || !isUploadedAgain(b) {
			continue
		}
		if err := a.inventory.Marker.Marker().MarkDeletion(ctx, b.ID, catalogue.Restored, "its samples were uploaded again"); err != nil {
			a.Log.Warn("failed to replace a deletion mark", "tenant", b.Tenant, "block", b.ID.String(), "err", err)
			return false
		}
		b.Orphaned = false
		b.Mark = catalogue.Mark{Reason: catalogue.Restored} // the next listing reads the mark
	}
	return true
}

// isUndone reports whether a block has samples of an undone import. An undo skips the blocks that are already marked.
func (a *tenantAudit) isUndone(ctx context.Context, b *catalogue.Block) (bool, error) {
	if !b.Imported {
		return false, nil
	}
	m, err := a.sourcesOf(ctx, b)
	if err != nil {
		return false, err
	}
	known, err := a.inventory.Uploads.ReadRecords(ctx, b.Tenant, 0, func(name string) bool { return MayList(name, []catalogue.Block{*b}) })
	return slices.ContainsFunc(m.SourceIDs, func(id ulid.ULID) bool { return known.AreUndone(id) }), err
}
