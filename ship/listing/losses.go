package listing

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/recheck"
)

const (
	// maxAcceptedLosses is the number of a tenant's accepted losses above which the oldest are joined.
	maxAcceptedLosses = 256
	// expiredLossMs is the retention of the record of an expired loss. It equals the lifetime of a marked block.
	expiredLossMs = int64(48 * time.Hour / time.Millisecond)
)

// findLosses returns the tenant's missing and damaged blocks whose samples no other blocks have. uploads holds the
// blocks that the members have uploaded since the former listing.
func (a *tenantAudit) findLosses(ctx context.Context, uploads []catalogue.Block) (losses []catalogue.Loss, _ error) {
	former := map[ulid.ULID]catalogue.Loss{}
	for _, l := range a.Former.LossesOf(a.tenant.GetId()) {
		former[l.ID] = l
	}
	a.expectCopiedUploads()
	a.collectEmptied()
	found := slices.Concat(a.missing(uploads), a.damaged(ctx, former))
	a.faulty = map[ulid.ULID]bool{}
	for _, l := range found {
		a.faulty[l.ID] = true
	}
	a.releaseOrphans(ctx, a.hasInputsOf)
	a.reimported = a.findRepeatedImports(ctx, found)
	a.used = slices.Concat(slices.Collect(maps.Values(a.reimported))...)
	for _, l := range found {
		was, known := former[l.ID]
		l.NoticedMs = min(cmp.Or(was.NoticedMs, a.listed.ListedMs), a.listed.ListedMs)
		l.FinalMs = was.FinalMs
		l.OnNodes = was.OnNodes
		l.Used = was.Used
		if !a.isWanted(&l.Block) {
			l.ExpiredMs = cmp.Or(was.ExpiredMs, a.listed.ListedMs)
			if !known || a.listed.ListedMs > l.ExpiredMs+expiredLossMs {
				continue
			}
		}
		over, err := a.settle(ctx, &l)
		if err != nil {
			return nil, err
		}
		if over {
			continue
		}
		if !known {
			a.Log.Warn("block in the bucket is missing or damaged", "tenant", l.Tenant, "block", l.ID.String(), "mint", l.MinTime, "maxt", l.MaxTime, "damage", l.Damage)
		}
		losses = append(losses, l)
	}
	a.noteUsedImports(losses)
	slices.SortFunc(losses, func(x, y catalogue.Loss) int { return cmp.Or(cmp.Compare(x.MinTime, y.MinTime), x.ID.Compare(y.ID)) })
	return a.joinOldest(losses), ctx.Err()
}

// counts reports whether queries would lack samples without a block, unless it has expired.
func (a *tenantAudit) counts(b *catalogue.Block) bool {
	return (!b.Marked || b.Orphaned) && b.Resolution == 0 && a.isOfTenant(b)
}

// missing returns the expected blocks that the listing lacks.
func (a *tenantAudit) missing(uploads []catalogue.Block) (found []catalogue.Loss) {
	a.expected = map[ulid.ULID]catalogue.Block{}
	for _, b := range slices.Concat(uploads, a.resumeLeftBehind()) {
		a.expected[b.ID] = b
	}
	for _, c := range []*catalogue.Catalogue{a.Other, a.Former} {
		for _, l := range c.LossesOf(a.tenant.GetId()) {
			a.expected[l.ID] = l.Block
		}
		for _, b := range c.Of(a.tenant.GetId()) {
			a.expected[b.ID] = b
		}
	}
	for _, b := range a.provenEmpty() {
		delete(a.expected, b.ID)
	}
	for id, b := range a.expected {
		if _, known := a.inventory.blocks[id]; known || a.inventory.listed[id].unreadable {
			continue
		}
		if a.counts(&b) && !b.FormerBuckets(a.listed.ListedMs).Has(a.BucketID) {
			if b.Owner == 0 && b.Replica == a.listed.Cluster && len(b.Inputs) > 0 { // an upload continues if its record fails
				b.Owner = a.tenant.GetIncarnation()
			}
			found = append(found, catalogue.Loss{Block: b})
		}
	}
	return found
}

// damaged returns the blocks that a member has found damaged, or whose files have changed since their upload.
func (a *tenantAudit) damaged(ctx context.Context, former map[ulid.ULID]catalogue.Loss) (found []catalogue.Loss) {
	for i := range a.blocks {
		b := &a.blocks[i]
		l := a.inventory.listed[b.ID]
		if b.Marked || !a.counts(b) {
			continue
		}
		damage, reportedFor := a.reportedDamage(b, former[b.ID])
		changed := l.filesMs > l.modifiedMs && l.filesMs != b.CheckedMs
		suspect := changed || !l.hasMeta || l.damaged || l.files < b.Files
		if damage == "" && !suspect {
			continue
		}
		switch seen, err := a.damageOf(ctx, b); {
		case err != nil: // the next listing checks again
			damage = cmp.Or(damage, former[b.ID].Damage)
		case seen != "":
			damage = seen
		default:
			b.CheckedMs = l.filesMs
		}
		if damage != "" {
			found = append(found, catalogue.Loss{Block: *b, Damage: damage, ReportedFor: reportedFor})
		}
	}
	return found
}

// reportedDamage returns the Damage and ReportedFor of a block in which a member has found damage, now or before the
// former listing. This node's own reads start and end the loss, because the fault may be in the member's connection.
func (a *tenantAudit) reportedDamage(b *catalogue.Block, former catalogue.Loss) (damage string, reportedFor int64) {
	var current, recorded string
	for _, r := range a.Members {
		if r != nil {
			current = max(current, r.Damaged[b.ID])
		}
	}
	if former.ReportedFor != 0 {
		recorded = former.Damage
	}
	damage = cmp.Or(current, recorded)
	if damage == "" {
		return "", 0
	}
	l := a.inventory.listed[b.ID]
	files := l.filesMs + int64(l.files)
	verdict := a.Rechecks.Judge(b, recheck.Report{Damage: damage, Files: files})
	stillReported := current != "" || former.ReportedFor == files
	switch {
	case verdict == recheck.Pending:
		return recorded, former.ReportedFor
	case verdict == recheck.Damaged, verdict == recheck.Unverifiable && stillReported:
		return damage, cmp.Or(former.ReportedFor, files)
	}
	return "", 0
}

// settle reports whether a loss is over, and otherwise makes it final once the members can add nothing.
func (a *tenantAudit) settle(ctx context.Context, l *catalogue.Loss) (over bool, err error) {
	fromNodes := l.Owner == a.tenant.GetIncarnation() && !l.Imported
	final := !fromNodes || ship.HaveUploadedAgain(a.Members, l)
	if l.Owner == 0 && l.Damage == "" && l.IsAccepted(a.State.Cluster()) {
		return true, nil // an operator may remove the blocks of another system
	}
	if !a.inventory.listed[l.ID].hasMeta {
		over, err = a.hasSourcesOf(ctx, &l.Block)
	}
	if err != nil {
		return false, err
	}
	if !over {
		over = a.hasSamplesOf(l, fromNodes, final) && a.releaseOrphans(ctx, func(b *catalogue.Block) bool { return b.Mark.Replacement == l.ID })
		if over && l.Damage == "" && !l.Imported {
			a.leaveBehind(&l.Block)
		}
	}
	if over && l.Damage != "" {
		over = l.Owner != 0 && a.retire(ctx, l)
	}
	if !over && final && l.FinalMs == 0 {
		l.FinalMs = max(a.listed.ListedMs, a.State.Cluster().GetAcceptedBlocksMs()+1)
	}
	return over, nil
}

// hasSamplesOf reports whether blocks with other sources have the samples of a loss. It updates Loss.OnNodes.
func (a *tenantAudit) hasSamplesOf(l *catalogue.Loss, fromNodes, final bool) bool {
	switch {
	case !fromNodes:
		return a.isImportedAgain(l)
	case !final:
		return false
	}
	l.OnNodes = (l.FinalMs == 0 || l.OnNodes) && a.wasOnNodes(l) // the nodes forget their gaps with the retention
	return a.hasInputsOf(&l.Block) || a.isUploadedAgain(l)
}

// retire marks a damaged block whose samples are in other blocks, and reports whether that has succeeded.
func (a *tenantAudit) retire(ctx context.Context, l *catalogue.Loss) bool {
	_, _, err := a.inventory.Marker.Marker().Mark(ctx, l.ID, catalogue.Restored, "is damaged, and other blocks have its samples", false)
	if err != nil {
		a.Log.Warn("failed to mark a damaged block", "tenant", l.Tenant, "block", l.ID.String(), "err", err)
		return false
	}
	a.listed.Find(l.Tenant, l.ID).Marked = true
	return true
}

// joinOldest bounds the accepted losses of a bucket whose blocks a lifecycle rule deletes. The losses are sorted by time.
func (a *tenantAudit) joinOldest(losses []catalogue.Loss) []catalogue.Loss {
	isJoinable := func(l catalogue.Loss) bool { return l.Damage == "" && l.IsAccepted(a.State.Cluster()) }
	isWithdrawn := func(l catalogue.Loss) bool { return l.IsWithdrawn(a.State.Cluster()) }
	withdrawn := slices.DeleteFunc(slices.Clone(losses), func(l catalogue.Loss) bool { return !isWithdrawn(l) })
	losses = slices.DeleteFunc(losses, isWithdrawn)
	for len(losses) > maxAcceptedLosses && isJoinable(losses[0]) && isJoinable(losses[1]) {
		first, second := losses[0], losses[1]
		losses[1].Block = catalogue.Block{
			Tenant:   first.Tenant,
			Owner:    a.tenant.GetIncarnation(),
			Imported: true,
			MinTime:  first.MinTime,
			MaxTime:  max(first.MaxTime, second.MaxTime),
		}
		losses = losses[1:]
	}
	// No block can return under a new ID, so a joined loss stays until it is withdrawn. Release 0.7.0 left the ID zero.
	for i := range losses {
		if losses[i].ID.IsZero() {
			losses[i].ID = ulid.Make()
		}
	}
	return append(losses, withdrawn...)
}
