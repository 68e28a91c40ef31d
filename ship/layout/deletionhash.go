package layout

import (
	"encoding/json"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// maxErasedBy limits catalogue.Content.ErasedBy.
const maxErasedBy = 16

// HashJSON returns 53 bits, which are exact in any JSON parser.
func HashJSON(values ...any) uint64 {
	text, _ := json.Marshal(values)
	return xxhash.Sum64(text) >> 11
}

// HashIn identifies the samples that a deletion selects in a block. Its ID cannot, because two instances may use the same
// ID. An expiry counts only up to the block's end, so that the later steps of its entry can recognize the hash.
func (d Deletion) HashIn(b *catalogue.Block) uint64 {
	end := d.EndMs
	if d.IsExpiry() {
		end = min(end, state.RoundDown(b.MaxTime-1, state.ShortExpiryStep)+state.ShortExpiryStep-1)
	}
	return HashJSON(d.Selectors, d.StartMs, end)
}

// IncludesHash reports whether a hash in the Content.ErasedBy of a block stands for the deletion, or for an earlier step.
func (d Deletion) IncludesHash(hash uint64, b *catalogue.Block) bool {
	if !d.IsExpiry() {
		return d.HashIn(b) == hash
	}
	for step := d; step.EndMs >= b.MinTime; step.EndMs = state.RoundDown(min(step.EndMs, b.MaxTime-1), state.ShortExpiryStep) - 1 {
		if step.HashIn(b) == hash {
			return true
		}
	}
	return false
}

// DeletionsIn is the inverse of Deletions.Compile, but knows only whether KeepMs is set.
func DeletionsIn(set deleted.Set) (all Deletions) {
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

// ErasedBy returns the Content.ErasedBy of a block that is made from the inputs by applying the final deletions.
func (all Deletions) ErasedBy(inputs ...catalogue.Block) (hashes []uint64) {
	for _, in := range inputs {
		if (in.Author != 0 || in.FilteredBy != 0) && len(in.ErasedBy) == 0 {
			return nil
		}
		hashes = append(hashes, in.ErasedBy...)
		for _, d := range all {
			if d.IsFinalFor(&in) {
				hashes = append(hashes, d.HashIn(&in))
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
