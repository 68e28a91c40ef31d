package blockdir

import (
	"slices"
	"strings"

	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// Origin is a compaction hint in meta.json for a block whose samples did not come from senders.
type Origin string

const (
	// Fetched blocks have samples that were copied from other nodes.
	Fetched Origin = "muster-fetched"
	// Rulings blocks have the results of polls; see package vote.
	Rulings Origin = "muster-rulings"
)

// Mark records the origin in a block's metadata.
func (o Origin) Mark(meta *promtsdb.BlockMeta) {
	meta.Compaction.Hints = append(meta.Compaction.Hints, string(o))
}

// Is reports whether a block has the origin.
func (o Origin) Is(meta promtsdb.BlockMeta) bool {
	return slices.Contains(meta.Compaction.Hints, string(o))
}

const (
	// originalsHint precedes the result of Originals.
	originalsHint = "muster-originals:"
	// maxOriginals is the number of IDs above which a merged block counts as an original. It fits a day of blocks.
	maxOriginals = 32
)

// Originals returns the space-separated IDs of the local blocks that merges and erasures have turned into a block, or
// else its own ID.
func Originals(meta promtsdb.BlockMeta) string {
	for _, hint := range meta.Compaction.Hints {
		if ids, found := strings.CutPrefix(hint, originalsHint); found {
			return ids
		}
	}
	return meta.ULID.String()
}

// MarkOriginals records that a block has exactly the samples of the inputs that are not deleted.
func MarkOriginals(meta *promtsdb.BlockMeta, inputs ...promtsdb.BlockMeta) {
	var ids []string
	for _, in := range inputs {
		ids = append(ids, strings.Fields(Originals(in))...)
	}
	hint := originalsHint + strings.Join(ids, " ")
	if len(ids) <= maxOriginals && !slices.Contains(meta.Compaction.Hints, hint) {
		meta.Compaction.Hints = append(meta.Compaction.Hints, hint)
	}
}
