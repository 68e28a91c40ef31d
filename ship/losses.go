package ship

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/recheck"
)

const (
	// maxAcceptedLosses is the number of a tenant's accepted losses above which the oldest are joined.
	maxAcceptedLosses = 256
	// expiredLossMs is the retention of the record of an expired loss. It equals the lifetime of a marked block.
	expiredLossMs = int64(48 * time.Hour / time.Millisecond)
	// reuploadMarginMs is the maximum time from the start of a replacing upload to the detection of the loss.
	reuploadMarginMs = int64(time.Hour / time.Millisecond)
)

// findLosses returns the tenant's missing and damaged blocks whose samples no other blocks have. uploads holds the
// blocks that the members have uploaded since the former listing.
func (a *tenantAudit) findLosses(ctx context.Context, uploads []catalogue.Block) (losses []catalogue.Loss, _ error) {
	former := map[ulid.ULID]catalogue.Loss{}
	for _, l := range a.Former.LossesOf(a.tenant.GetId()) {
		former[l.ID] = l
	}
	for _, l := range slices.Concat(a.missing(uploads), a.damaged(ctx, former)) {
		was, known := former[l.ID]
		l.NoticedMs = min(cmp.Or(was.NoticedMs, a.listed.ListedMs), a.listed.ListedMs)
		l.FinalMs = was.FinalMs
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
	slices.SortFunc(losses, func(x, y catalogue.Loss) int { return cmp.Or(cmp.Compare(x.MinTime, y.MinTime), x.ID.Compare(y.ID)) })
	return a.joinOldest(losses), ctx.Err()
}

// counts reports whether queries would lack samples without a block, unless it has expired.
func (a *tenantAudit) counts(b *catalogue.Block) bool {
	return (!b.Marked || b.Orphaned) && b.Resolution == 0 && a.isOfTenant(b)
}

// missing returns the expected blocks that the listing lacks.
func (a *tenantAudit) missing(uploads []catalogue.Block) (found []catalogue.Loss) {
	gone := map[ulid.ULID]catalogue.Block{}
	expect := func(b catalogue.Block) {
		_, known := a.inventory.blocks[b.ID]
		if !known && !a.inventory.listed[b.ID].unreadable {
			gone[b.ID] = b
		}
	}
	for _, b := range uploads {
		expect(b)
	}
	for _, l := range a.Former.LossesOf(a.tenant.GetId()) {
		expect(l.Block)
	}
	for _, b := range a.Former.Of(a.tenant.GetId()) {
		expect(b)
	}
	for _, b := range gone {
		if a.counts(&b) {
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
	final := !fromNodes || HaveUploadedAgain(a.Members, l)
	if l.Owner == 0 && l.Damage == "" && l.IsAccepted(a.State.Cluster()) {
		return true, nil // an operator may remove the blocks of another system
	}
	if !a.inventory.listed[l.ID].hasMeta {
		over, err = a.hasSourcesOf(ctx, &l.Block)
	}
	if !over && final {
		over = a.isUploadedAgain(l, fromNodes)
	}
	switch {
	case err != nil:
		return false, err
	case over && l.Damage != "":
		over = l.Owner != 0 && a.retire(ctx, l)
	}
	if !over && final && l.FinalMs == 0 {
		l.FinalMs = max(a.listed.ListedMs, a.State.Cluster().GetAcceptedBlocksMs()+1)
	}
	return over, nil
}

// retire marks a damaged block whose samples are in other blocks, and reports whether that has succeeded.
func (a *tenantAudit) retire(ctx context.Context, l *catalogue.Loss) bool {
	_, _, err := a.inventory.Marker.marker().mark(ctx, l.ID, catalogue.Restored, "is damaged, and other blocks have its samples", false)
	if err != nil {
		a.Log.Warn("failed to mark a damaged block", "tenant", l.Tenant, "block", l.ID.String(), "err", err)
		return false
	}
	a.listed.Find(l.Tenant, l.ID).Marked = true
	return true
}

// hasSourcesOf reports whether a larger block, or several smaller blocks, have the sources of a block without
// meta.json. Of a compacted block's sources, the catalogue has only the number, a digest, and the first and last time.
func (a *tenantAudit) hasSourcesOf(ctx context.Context, b *catalogue.Block) (bool, error) {
	replaced, err := a.hasReplacement(ctx, b, func(outer catalogue.Meta) bool {
		if !b.Compacted {
			return outer.Has(b.ID)
		}
		hasTime := func(ms int64) bool {
			return slices.ContainsFunc(outer.SourceIDs, func(id ulid.ULID) bool { return int64(id.Time()) == ms })
		}
		return (outer.Sources >= b.Sources || outer.Digest == b.Digest) && hasTime(b.FirstMs) && hasTime(b.LastMs)
	})
	if err != nil || replaced || !b.Compacted {
		return replaced, err
	}
	var sources []ulid.ULID
	for i := range a.blocks {
		part := &a.blocks[i]
		if part.ID == b.ID || part.Marked || part.Imported != b.Imported || !mayReplace(b, part) || !a.counts(part) || a.listed.IsCopy(part.Author) {
			continue
		}
		m, err := a.sourcesOf(ctx, part)
		if err != nil {
			return false, err
		}
		sources = append(sources, m.SourceIDs...)
	}
	return len(sources) > 0 && catalogue.DigestOf(sortedIDs(sources)) == b.Digest, nil
}

// isUploadedAgain reports whether later uploads or imports of a lost block's time have its samples. Of overlapping
// blocks, only the largest counts.
func (a *tenantAudit) isUploadedAgain(l *catalogue.Loss, fromNodes bool) bool {
	var later, counted []catalogue.Block
	for _, b := range a.blocks {
		isNew := !b.Compacted && b.FirstMs > l.LastMs && b.UploadedMs >= l.NoticedMs-reuploadMarginMs
		isKept := !b.Marked || fromNodes // a compaction may already have merged the new blocks
		if isNew && isKept && b.Owner == a.tenant.GetIncarnation() && b.Imported != fromNodes && b.Period().Touches(l.Period()) {
			later = append(later, b)
		}
	}
	slices.SortFunc(later, func(x, y catalogue.Block) int { return cmp.Compare(y.Samples, x.Samples) })
	var samples uint64
	span := ring.Period{Begin: math.MaxInt64, End: math.MinInt64}
	for _, b := range later {
		if !slices.ContainsFunc(counted, func(o catalogue.Block) bool { return o.Form == b.Form && o.Period().Touches(b.Period()) }) {
			counted = append(counted, b)
			samples += b.Samples
			span = ring.Period{Begin: min(span.Begin, b.MinTime), End: max(span.End, b.MaxTime-1)}
		}
	}
	equal := samples == l.Samples && span == l.Period()
	switch {
	case samples == 0:
		return false
	case !fromNodes: // an import may have any samples
		return equal && l.Damage == "" && slices.ContainsFunc(counted, func(b catalogue.Block) bool { return b.UploadedMs >= l.NoticedMs })
	case equal:
		return true
	}
	filtered := slices.ContainsFunc(DeletionsOf(a.tenant), func(d Deletion) bool { return d.isFinalFor(&l.Block) })
	return a.wasOnNodes(l) && (samples >= l.Samples || filtered)
}

// wasOnNodes reports whether the members had all samples of a block when its loss was noticed.
func (a *tenantAudit) wasOnNodes(l *catalogue.Loss) bool {
	for _, r := range a.Members {
		if r == nil || slices.Contains(r.Lacks, l.ID) {
			return false
		}
	}
	for _, lost := range a.State.Cluster().GetAcceptedLosses() {
		ofTenant := lost.GetTenant() == "" || lost.GetTenant() == l.Tenant
		laterThanUpload := max(lost.GetNoticedMs(), lost.GetEndMs()) >= l.FirstMs
		if ofTenant && laterThanUpload && l.Period().Touches(ring.Period{Begin: lost.GetBeginMs(), End: lost.GetEndMs()}) {
			return false
		}
	}
	if l.WasYoung() {
		return a.tenant.GetDrops().GetEarlyMs() < l.FirstMs || a.tenant.GetDrops().GetBeforeMs() <= l.MinTime
	}
	return a.State.ExpiredBefore(a.tenant, l.NoticedMs) <= l.MinTime
}

// joinOldest bounds the accepted losses of a bucket whose blocks a lifecycle rule deletes. The losses are sorted by time.
func (a *tenantAudit) joinOldest(losses []catalogue.Loss) []catalogue.Loss {
	isJoinable := func(l catalogue.Loss) bool { return l.Damage == "" && l.IsAccepted(a.State.Cluster()) }
	for len(losses) > maxAcceptedLosses && isJoinable(losses[0]) && isJoinable(losses[1]) {
		first, second := losses[0], losses[1]
		// No block can return under the zero ID, so the joined loss stays.
		losses[1].Block = catalogue.Block{
			Tenant:   first.Tenant,
			Owner:    a.tenant.GetIncarnation(),
			Imported: true,
			MinTime:  first.MinTime,
			MaxTime:  max(first.MaxTime, second.MaxTime),
		}
		losses = losses[1:]
	}
	return losses
}
