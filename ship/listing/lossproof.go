package listing

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// A loss ends only if other blocks have the lost block's sources, or its samples.

// reuploadMarginMs is the maximum time from the start of a replacing block that lacks Content.Again to the detection
// of the loss.
const reuploadMarginMs = int64(time.Hour / time.Millisecond)

// hasSourcesOf reports whether a larger block, or several smaller blocks, have the sources of a block without meta.json.
func (a *tenantAudit) hasSourcesOf(ctx context.Context, b *catalogue.Block) (bool, error) {
	replaced, err := a.hasReplacement(ctx, b, func(outer catalogue.Meta) bool { return a.isMadeFrom(outer, b) })
	if err != nil || replaced {
		return replaced, err
	}
	var sources []ulid.ULID
	for i := range a.blocks {
		other := &a.blocks[i]
		switch {
		case other.ID == b.ID, other.Marked, other.Imported != b.Imported, !a.counts(other):
		case a.listed.IsCopy(other.Author):
			if a.isPlainMerge(other, b) {
				return true, nil
			}
		case b.Compacted && mayReplace(b, other):
			m, err := a.sourcesOf(ctx, other)
			if err != nil {
				return false, err
			}
			sources = append(sources, m.SourceIDs...)
		}
	}
	return len(sources) > 0 && catalogue.DigestOf(layout.SortedIDs(sources)) == b.Digest, nil
}

// hasInputsOf reports whether intact blocks have all samples of the local blocks from which b was built. Unlike a
// fingerprint or a count, this proof outlasts late samples, compactions and erasures.
func (a *tenantAudit) hasInputsOf(b *catalogue.Block) bool {
	if a.inputs == nil {
		a.inputs = a.intactInputs()
	}
	return len(b.Inputs) > 0 && !slices.ContainsFunc(b.Inputs, func(in catalogue.Input) bool { return !a.inputs[in.Whole()] })
}

func (a *tenantAudit) intactInputs() map[catalogue.Input]bool {
	inputs := map[catalogue.Input]bool{}
	holders := a.provenEmpty()
	for i := range a.blocks {
		if b := &a.blocks[i]; !b.Marked && a.counts(b) && !a.faulty[b.ID] && !IsReducedByCopy(a.listed, a.tenant, b) {
			holders = append(holders, *b)
		}
	}
	for _, b := range holders {
		for _, in := range b.Inputs {
			inputs[in] = true
		}
	}
	return inputs
}

// isMadeFrom reports whether outer has all sources of b. The catalogue has only their digest, so unless outer names b,
// a subset of its sources must have that digest.
func (a *tenantAudit) isMadeFrom(outer catalogue.Meta, b *catalogue.Block) bool {
	if outer.Has(b.ID) || slices.Contains(outer.Ancestors, b.ID) {
		return true
	}
	if !b.Compacted || b.Digest == 0 { // the entries of release 0.6.0 have no digest
		return false
	}
	// The sources of neighbors may have been created between those of b.
	inputs := a.formerWithin(&outer.Block)
	return matchesDigest(outer, []catalogue.Block{*b}) || (hasBlock(inputs, b.ID) && matchesDigest(outer, inputs))
}

// matchesDigest reports whether the sources that outer has from the inputs' creation times are exactly theirs.
func matchesDigest(outer catalogue.Meta, inputs []catalogue.Block) bool {
	inputs = slices.DeleteFunc(slices.Clone(inputs), func(in catalogue.Block) bool { return !in.Compacted && !outer.Has(in.ID) })
	sources := slices.DeleteFunc(slices.Clone(outer.SourceIDs), func(id ulid.ULID) bool {
		ms := int64(id.Time())
		return !slices.ContainsFunc(inputs, func(in catalogue.Block) bool { return in.FirstMs <= ms && ms <= in.LastMs })
	})
	return len(sources) > 0 && catalogue.DigestOf(sources) == sumOf(inputs).digest
}

// isPlainMerge reports whether a copy's block has exactly the sources and samples of b and its neighbors. Release 0.7.0
// also names an author if a compaction has removed nothing.
func (a *tenantAudit) isPlainMerge(outer, b *catalogue.Block) bool {
	if b.Digest == 0 || !mayReplace(outer, b) {
		return false
	}
	inputs := a.formerWithin(outer)
	sum := sumOf(inputs)
	return hasBlock(inputs, b.ID) && sum.digest == outer.Digest && sum.samples == outer.Samples
}

// formerWithin returns the expected blocks from which outer may have been compacted.
func (a *tenantAudit) formerWithin(outer *catalogue.Block) (inputs []catalogue.Block) {
	for _, b := range a.expected {
		if b.ID != outer.ID && b.IsLive() && b.Resolution == 0 && mayReplace(outer, &b) {
			inputs = append(inputs, b)
		}
	}
	return inputs
}

func hasBlock(blocks []catalogue.Block, id ulid.ULID) bool {
	return slices.ContainsFunc(blocks, func(b catalogue.Block) bool { return b.ID == id })
}

// blockSum holds the totals of some blocks. The fingerprint and the hash of the values are 0 if a block has none.
type blockSum struct {
	samples, digest, fingerprint, values uint64
	span                                 ring.Period
}

func sumOf(blocks []catalogue.Block) blockSum {
	sum := blockSum{span: ring.Period{Begin: math.MaxInt64, End: math.MinInt64}}
	for _, b := range blocks {
		sum.samples += b.Samples
		sum.digest += b.Digest
		sum.fingerprint += b.Fingerprint
		sum.values += b.Values
		sum.span = ring.Period{Begin: min(sum.span.Begin, b.MinTime), End: max(sum.span.End, b.MaxTime-1)}
	}
	if slices.ContainsFunc(blocks, func(b catalogue.Block) bool { return b.Fingerprint == 0 }) {
		sum.fingerprint = 0
	}
	if slices.ContainsFunc(blocks, func(b catalogue.Block) bool { return b.Values == 0 }) {
		sum.values = 0
	}
	return sum
}

// isComparable reports whether both sides have a fingerprint.
func (s blockSum) isComparable(l *catalogue.Loss) bool {
	return s.fingerprint != 0 && l.Fingerprint != 0
}

// differsFrom reports whether a hash that both sides have is different.
func (s blockSum) differsFrom(l *catalogue.Loss) bool {
	hasValues := s.values != 0 && l.Values != 0
	return (s.isComparable(l) && s.fingerprint != l.Fingerprint) || (hasValues && s.values != l.Values)
}

// equals reports whether the blocks have exactly the samples of a loss.
func (s blockSum) equals(l *catalogue.Loss) bool {
	if s.isComparable(l) {
		return s.samples == l.Samples && !s.differsFrom(l)
	}
	return s.samples > 0 && s.samples == l.Samples && s.span == l.Period()
}

// intact returns the tenant's intact blocks of a loss's time that match keep.
func (a *tenantAudit) intact(l *catalogue.Loss, keep func(*catalogue.Block) bool) (all []catalogue.Block) {
	for i := range a.blocks {
		b := &a.blocks[i]
		if b.Owner != a.tenant.GetIncarnation() || b.Resolution > 0 || !b.Period().Touches(l.Period()) {
			continue
		}
		merged := b.Mark.Reason == catalogue.Merged || b.Mark.Reason == "" // the audit expects the output instead
		if (!b.Marked || (merged && !b.Orphaned)) && !a.faulty[b.ID] && keep(b) {
			all = append(all, *b)
		}
	}
	return all
}

// disjoint is like intact, but of overlapping blocks, only the largest counts.
func (a *tenantAudit) disjoint(l *catalogue.Loss, keep func(*catalogue.Block) bool) (counted []catalogue.Block) {
	all := a.intact(l, keep)
	slices.SortStableFunc(all, func(x, y catalogue.Block) int { return cmp.Compare(y.Samples, x.Samples) })
	for _, b := range all {
		if !slices.ContainsFunc(counted, func(o catalogue.Block) bool { return o.Form == b.Form && o.Period().Touches(b.Period()) }) {
			counted = append(counted, b)
		}
	}
	return counted
}

func isNewSince(b *catalogue.Block, l *catalogue.Loss) bool {
	return !b.Compacted && b.FirstMs > l.LastMs && b.UploadedMs >= l.NoticedMs-reuploadMarginMs
}

func liesWithin(b *catalogue.Block, l *catalogue.Loss) bool {
	return l.MinTime <= b.MinTime && b.MaxTime <= l.MaxTime
}

// isUploadedAgain reports whether other uploads have the samples of a lost block that are not deleted.
func (a *tenantAudit) isUploadedAgain(l *catalogue.Loss) bool {
	isWithin := func(b *catalogue.Block) bool { return liesWithin(b, l) }
	isTwin := func(b *catalogue.Block) bool { return b.Fingerprint == l.Fingerprint }
	for _, keep := range []func(*catalogue.Block) bool{isTwin, isWithin} {
		sum := sumOf(a.disjoint(l, func(b *catalogue.Block) bool { return !b.Imported && !b.Marked && keep(b) }))
		if sum.isComparable(l) && sum.equals(l) {
			return true
		}
	}
	// Nodes that change the bucket one after another each upload other series of the same time.
	shards := sumOf(a.intact(l, func(b *catalogue.Block) bool { return b.Again && !b.Marked && isWithin(b) }))
	if shards.isComparable(l) && shards.equals(l) {
		return true
	}
	uploads := a.disjoint(l, func(b *catalogue.Block) bool {
		if b.Again {
			isLater := b.FirstMs > l.LastMs || (b.FirstMs == l.LastMs && !b.Marked) // a marked block may be its input
			return isLater && (!b.Compacted || isWithin(b))
		}
		// Release 0.7.0 records no content, and a node whose ledger was deleted cannot know.
		return !b.Imported && isNewSince(b, l) && (b.Fingerprint == 0 || l.FinalMs == 0)
	})
	sum := sumOf(uploads)
	if sum.equals(l) {
		return true
	}
	// The uploads also have the samples of overlapping blocks, so only the nodes' own completeness shows that a
	// surplus hides no shortfall.
	if !l.OnNodes {
		return false
	}
	erased := a.erasedOnNodes(l, uploads)
	if l.Compacted && l.Fingerprint == 0 && sum.samples+erased != l.Samples {
		erased = 0 // without Content, the block may already have lacked the erased samples
	}
	differs := erased == 0 && sum.samples == l.Samples && sum.isComparable(l)
	return !differs && sum.samples+erased >= max(l.Samples, 1)
}

// erasedOnNodes returns a lower bound for the samples of a lost block's time that the uploads lack because of deletions.
func (a *tenantAudit) erasedOnNodes(l *catalogue.Loss, uploads []catalogue.Block) uint64 {
	var most, sum uint64
	for _, r := range a.Members {
		var erased uint64
		for _, n := range r.Erased[l.ID] {
			stillHas := func(b catalogue.Block) bool {
				return b.Filtered < n.Final && n.MinTime < b.MaxTime && b.MinTime <= n.MaxTime
			}
			if !slices.ContainsFunc(uploads, stillHas) {
				erased += n.Samples
			}
		}
		most = max(most, erased)
		sum += erased
	}
	replicas := 0
	for _, s := range coverage.UnexpiredSources(a.State, a.tenant, l.Period(), a.listed.ListedMs, l.MinTime) {
		if s.Ring != nil {
			replicas = max(replicas, s.Ring.RF())
		}
	}
	if replicas == 0 {
		return most
	}
	return max(most, sum/uint64(replicas))
}

// wasOnNodes reports whether the members had all samples of a block when its loss was noticed.
func (a *tenantAudit) wasOnNodes(l *catalogue.Loss) bool {
	for _, r := range a.Members {
		if r == nil || slices.Contains(r.Lacks, l.ID) {
			return false
		}
	}
	for _, lost := range slices.Concat(a.State.Cluster().GetAcceptedLosses(), a.LostOnNodes) {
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
