package listing

import (
	"cmp"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// A block that lacks deleted samples replaces another only for an instance that has the same deletions.

// maxEmptied limits a tenant's entries in catalogue.Header.Emptied.
const maxEmptied = 256

// isErasedByCopy reports whether a copy of the cluster may have removed samples from a block that this instance has not
// deleted.
func (a *tenantAudit) isErasedByCopy(b *catalogue.Block) bool {
	return a.listed.IsCopy(b.Author) && !hasDeletionsOf(a.tenant, b)
}

// IsReducedByCopy reports whether a copy of the cluster has erased samples from a block, or left them out of its upload,
// for a deletion that is not final for the tenant.
func IsReducedByCopy(listed *catalogue.Catalogue, tenant *clusterpb.Tenant, b *catalogue.Block) bool {
	return (listed.IsCopy(b.Author) || listed.IsCopy(b.FilteredBy)) && !hasDeletionsOf(tenant, b)
}

// hasDeletionsOf reports whether all deletions that a block reflects are known, and final for this instance.
func hasDeletionsOf(tenant *clusterpb.Tenant, b *catalogue.Block) bool {
	own := layout.DeletionsOf(tenant)
	isUnknown := func(hash uint64) bool {
		return !slices.ContainsFunc(own, func(d layout.Deletion) bool { return d.Final != 0 && d.IncludesHash(hash, b) })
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
		if isEmptied && !IsReducedByCopy(a.listed, a.tenant, &b) {
			b.ErasedBy = layout.DeletionsOf(a.tenant).ErasedBy(b)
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
	return slices.DeleteFunc(slices.Clone(a.emptied), func(b catalogue.Block) bool { return IsReducedByCopy(a.listed, a.tenant, &b) })
}
