package ship

import (
	"encoding/json"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
)

// maxErasedBy limits catalogue.Content.ErasedBy.
const maxErasedBy = 16

// hash identifies the samples that a deletion selects. Its ID cannot, because two instances may use the same ID.
func (d Deletion) hash() uint64 {
	text, _ := json.Marshal([]any{d.Selectors, d.StartMs, d.EndMs})
	return xxhash.Sum64(text) >> 11 // 53 bits are exact in any JSON parser
}

// erasedBy returns the Content.ErasedBy of a rewrite that has applied the deletions.
func (all Deletions) erasedBy(inputs []*download) (hashes []uint64) {
	for _, in := range inputs {
		if in.Author != 0 && len(in.meta.Content.ErasedBy) == 0 {
			return nil
		}
		hashes = append(hashes, in.meta.Content.ErasedBy...)
		for _, d := range all {
			if d.isFinalFor(&in.Block) {
				hashes = append(hashes, d.hash())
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
	if !a.listed.IsCopy(b.Author) {
		return false
	}
	own := DeletionsOf(a.tenant)
	isUnknown := func(hash uint64) bool {
		return !slices.ContainsFunc(own, func(d Deletion) bool { return d.Final != 0 && d.hash() == hash })
	}
	return len(b.ErasedBy) == 0 || slices.ContainsFunc(b.ErasedBy, isUnknown)
}
