package catalogue

import (
	"slices"
	"strings"
	"time"
)

// Content holds the facts about a block's samples that its writer records in meta.json. They are absent from the
// blocks of Thanos and of releases up to 0.7.0, and from the imports of 0.8.0.
type Content struct {
	// Fingerprint is the sum of a hash of each sample's series and timestamp.
	Fingerprint uint64 `json:"fingerprint,string,omitzero"`
	// Values is like Fingerprint, but also covers each sample's value. Only imported blocks have it.
	Values uint64 `json:"values,string,omitzero"`
	// Filtered is the revision up to which the block has no samples of final deletions.
	Filtered uint64 `json:"filtered,omitzero"`
	// Again is true if the nodes have uploaded the samples because of a loss, or of a change of the bucket.
	Again bool `json:"again,omitzero"`
	// AlsoIn lists the other buckets to which the nodes had uploaded all the samples before.
	AlsoIn Buckets `json:"also_in,omitzero"`
	// Inputs lists all local blocks from which the samples come, or is empty.
	Inputs []Input `json:"inputs,omitempty"`
	// FilteredBy is an instance of the cluster whose uploads have applied final deletions of their time, or 0.
	// Of several instances, it is a copy if there is one, and otherwise the newest.
	FilteredBy int64 `json:"filtered_by,omitzero"`
	// ErasedBy has a hash of each deletion that a block with an Author or FilteredBy reflects, or is empty.
	ErasedBy []uint64 `json:"erased_by,omitempty"`
}

// ReturnMs is the time within which a cluster can return to a former bucket without missing its repeated uploads.
const ReturnMs = int64(14 * 24 * time.Hour / time.Millisecond)

// FormerBuckets returns AlsoIn until ReturnMs has passed.
func (b *Block) FormerBuckets(nowMs int64) Buckets {
	if nowMs-b.FirstMs > ReturnMs {
		return ""
	}
	return b.AlsoIn
}

// LeftBehind is a block of a former bucket whose samples the nodes have uploaded to the current bucket. After a return,
// it is expected instead of those uploads.
type LeftBehind struct {
	Block
	In      Buckets `json:"in"`
	SinceMs int64   `json:"since_ms"`
}

// Buckets is a comparable set of bucket IDs, sorted and separated by spaces.
type Buckets string

func (s Buckets) ids() []string { return strings.Fields(string(s)) }

// Has reports whether the set has an ID.
func (s Buckets) Has(id string) bool { return slices.Contains(s.ids(), id) }

// Union returns the IDs that are in either set.
func (s Buckets) Union(other Buckets) Buckets {
	ids := slices.Concat(s.ids(), other.ids())
	slices.Sort(ids)
	return Buckets(strings.Join(slices.Compact(ids), " "))
}

// Without returns the set without an ID.
func (s Buckets) Without(id string) Buckets {
	ids := slices.DeleteFunc(s.ids(), func(other string) bool { return other == id })
	return Buckets(strings.Join(ids, " "))
}

// Intersect returns the IDs that are in both sets.
func (s Buckets) Intersect(other Buckets) Buckets {
	ids := slices.DeleteFunc(s.ids(), func(id string) bool { return !other.Has(id) })
	return Buckets(strings.Join(ids, " "))
}
