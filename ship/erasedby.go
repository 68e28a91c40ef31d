package ship

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// A block that lacks deleted samples replaces another only for an instance that has the same deletions.

const (
	// maxErasedBy limits catalogue.Content.ErasedBy.
	maxErasedBy = 16
	// maxEmptied limits a tenant's entries in catalogue.Header.Emptied.
	maxEmptied = 256
)

// hashJSON returns 53 bits, which are exact in any JSON parser.
func hashJSON(values ...any) uint64 {
	text, _ := json.Marshal(values)
	return xxhash.Sum64(text) >> 11
}

// hashIn identifies the samples that a deletion selects in a block. Its ID cannot, because two instances may use the same
// ID. An expiry counts only up to the block's end, so that the later steps of its rule can recognize the hash.
func (d Deletion) hashIn(b *catalogue.Block) uint64 {
	end := d.EndMs
	if d.IsExpiry() {
		end = min(end, state.RoundDown(b.MaxTime-1, state.ShortExpiryStep)+state.ShortExpiryStep-1)
	}
	return hashJSON(d.Selectors, d.StartMs, end)
}

// includesHash reports whether a hash in the Content.ErasedBy of a block stands for the deletion, or for an earlier step.
func (d Deletion) includesHash(hash uint64, b *catalogue.Block) bool {
	if !d.IsExpiry() {
		return d.hashIn(b) == hash
	}
	for step := d; step.EndMs >= b.MinTime; step.EndMs = state.RoundDown(min(step.EndMs, b.MaxTime-1), state.ShortExpiryStep) - 1 {
		if step.hashIn(b) == hash {
			return true
		}
	}
	return false
}

// deletionsIn is the inverse of Deletions.Compile, but knows only whether KeepMs is set.
func deletionsIn(set deleted.Set) (all Deletions) {
	for _, r := range set {
		if len(all) == 0 || all[len(all)-1].ID != r.ID {
			all = append(all, Deletion{ID: r.ID, Final: r.Final, StartMs: r.MinTime, EndMs: r.MaxTime})
			if r.Expiry {
				all[len(all)-1].KeepMs = state.MinKeep
			}
		}
		selector := make([]Matcher, len(r.Matchers))
		for i, m := range r.Matchers {
			selector[i] = Matcher{m.Type, m.Name, m.Value}
		}
		last := &all[len(all)-1]
		last.Selectors = append(last.Selectors, selector)
	}
	return all
}

// erasedBy returns the Content.ErasedBy of a block that is made from the inputs by applying the final deletions.
func (all Deletions) erasedBy(inputs ...catalogue.Block) (hashes []uint64) {
	for _, in := range inputs {
		if (in.Author != 0 || in.FilteredBy != 0) && len(in.ErasedBy) == 0 {
			return nil
		}
		hashes = append(hashes, in.ErasedBy...)
		for _, d := range all {
			if d.isFinalFor(&in) {
				hashes = append(hashes, d.hashIn(&in))
			}
		}
	}
	slices.Sort(hashes)
	hashes = slices.Compact(hashes)
	if len(hashes) > maxErasedBy {
		return nil
	}
	return hashes
}

// isErasedByCopy reports whether a copy of the cluster may have removed samples from a block that this instance has not
// deleted.
func (a *tenantAudit) isErasedByCopy(b *catalogue.Block) bool {
	return a.listed.IsCopy(b.Author) && !hasDeletionsOf(a.tenant, b)
}

// isReducedByCopy reports whether a copy of the cluster has erased samples from a block, or left them out of its upload,
// for a deletion that is not final for the tenant.
func isReducedByCopy(listed *catalogue.Catalogue, tenant *clusterpb.Tenant, b *catalogue.Block) bool {
	return (listed.IsCopy(b.Author) || listed.IsCopy(b.FilteredBy)) && !hasDeletionsOf(tenant, b)
}

// hasDeletionsOf reports whether all deletions that a block reflects are known, and final for this instance.
func hasDeletionsOf(tenant *clusterpb.Tenant, b *catalogue.Block) bool {
	own := DeletionsOf(tenant)
	isUnknown := func(hash uint64) bool {
		return !slices.ContainsFunc(own, func(d Deletion) bool { return d.Final != 0 && d.includesHash(hash, b) })
	}
	return len(b.ErasedBy) > 0 && !slices.ContainsFunc(b.ErasedBy, isUnknown)
}

// collectEmptied joins the earlier catalogues' emptied blocks with the blocks that an erasure has marked without a replacement.
func (a *tenantAudit) collectEmptied() {
	var all []catalogue.Block
	for _, c := range []*catalogue.Catalogue{a.Other, a.Former} {
		all = append(all, cmp.Or(c, &catalogue.Catalogue{}).Emptied[a.tenant.GetId()]...)
	}
	for _, b := range a.blocks {
		isEmptied := b.Marked && b.Mark.Reason == catalogue.Erased && b.Mark.Replacement.IsZero() && b.Resolution == 0
		if isEmptied && !isReducedByCopy(a.listed, a.tenant, &b) {
			b.ErasedBy = DeletionsOf(a.tenant).erasedBy(b)
			b.Author = a.listed.Instance
			all = append(all, b)
		}
	}
	all = slices.DeleteFunc(all, func(b catalogue.Block) bool { return !a.isWanted(&b) })
	slices.SortStableFunc(all, func(x, y catalogue.Block) int { return y.ID.Compare(x.ID) })
	all = slices.CompactFunc(all, func(x, y catalogue.Block) bool { return x.ID == y.ID })
	a.emptied = all[:min(len(all), maxEmptied)]
}

// provenEmpty returns the blocks whose samples are all deleted for this instance.
func (a *tenantAudit) provenEmpty() []catalogue.Block {
	return slices.DeleteFunc(slices.Clone(a.emptied), func(b catalogue.Block) bool { return isReducedByCopy(a.listed, a.tenant, &b) })
}
